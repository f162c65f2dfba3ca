"""A gRPC client for the bench. docs/guides/grpc.md explains how to adapt it to your store."""

import grpc

messages, services = grpc.protos_and_services("kv.proto")

OPTIONS = [
    ("grpc.enable_retries", 0),  # A repeated write would look like a bug of the store.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 100),  # The default of two minutes would look like an outage.
    ("grpc.use_local_subchannel_pool", 1),  # Otherwise a new channel shares the connection and backoff of the others.
    ("grpc.enable_http_proxy", 0),
]
REFUSALS = (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.FAILED_PRECONDITION)
"""The codes after which this store never applies a write. Do not add UNAVAILABLE or DEADLINE_EXCEEDED."""


class RefusedError(Exception):
    """The request had no effect."""


DEFINITELY_FAILED = (RefusedError,)


def call(method, request):
    try:
        return method(request)  # At its timeout, the bench closes the channel, which cancels the call.
    except grpc.RpcError as error:
        kind = RefusedError if error.code() in REFUSALS else RuntimeError
        raise kind(f"{error.code().name}: {error.details()}") from None


def connect(host, port, timeout_s):
    return grpc.insecure_channel(f"{host}:{port}", OPTIONS)


def put(channel, key, value):
    request = messages.PutRequest(key=key.encode(), value=value.encode())
    call(services.KVStub(channel).Put, request)


def get(channel, key, linearizable):
    request = messages.RangeRequest(key=key.encode(), serializable=not linearizable)
    response = call(services.KVStub(channel).Range, request)
    return response.kvs[0].value if response.kvs else None


def leader(channel):
    status = call(services.MaintenanceStub(channel).Status, messages.StatusRequest())
    return status.leader == status.header.member_id
