"""Decoders of client protocols, which find the keys that a connection's requests write.

An unrecognised request is assumed to write anything, so an incomplete decoder never causes a false violation.
"""
