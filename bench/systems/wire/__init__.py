"""Decoders of client protocols, which find the keys that a connection's requests write.

* `connection`: picks the decoder from the first bytes.
* `http_api`: the templates of one system's own HTTP requests.
* `decoder`: the decoder interface and its byte stream.
* `resp`, `http`, `grpc`, `zookeeper`: one protocol each. `etcd`: etcd's requests over HTTP and gRPC.

An unrecognised request is assumed to write anything, so an incomplete decoder never causes a false violation.
"""
