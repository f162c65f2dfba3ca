"""Decoders of client protocols, which find the keys that a connection's requests write.

* `connection`: picks the decoder from the first bytes.
* `http_api`: the templates of one system's own HTTP requests.
* `decoder`: what all decoders share.
* `resp`, `http`, `grpc`, `zookeeper`: one protocol each. `etcd` has the requests that two of them carry.

An unrecognised request is assumed to write anything, so an incomplete decoder never causes a false violation.
"""
