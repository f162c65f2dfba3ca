"""Transactions that append to lists and read them, and the check of their isolation level."""
