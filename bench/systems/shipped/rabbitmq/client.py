import socket
import time  # noqa: TID251
import warnings
from typing import Any

import pika

QUEUE = "bench"
ARGUMENTS = {"x-queue-type": "quorum", "x-delivery-limit": -1}  # By default, 20 redeliveries drop a message.


def connect(host: str, port: int, timeout_s: float) -> Any:
    # The system config asks for pika 1, which keeps this class. Its older releases lack the successor.
    warnings.filterwarnings("ignore", "BlockingConnection is deprecated", DeprecationWarning)
    parameters = pika.ConnectionParameters(host, port, socket_timeout=timeout_s, stack_timeout=timeout_s, heartbeat=0)
    channel = pika.BlockingConnection(parameters).channel()
    channel.confirm_delivery()
    channel.taken = {}
    return channel


def close(channel: Any) -> None:
    # A call that timed out can block pika's own close, and an open connection keeps its messages.
    channel.connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)  # noqa: SLF001
    channel.connection.close()


def init(channel: Any, fields: dict[str, str]) -> None:
    size = {"x-quorum-initial-group-size": int(fields["size"])}
    channel.queue_declare(QUEUE, durable=True, arguments=ARGUMENTS | size)
    time.sleep(float(fields["settle_s"]))


def enqueue(channel: Any, value: str) -> None:
    channel.basic_publish("", QUEUE, value, pika.BasicProperties(delivery_mode=2), mandatory=True)


def take(channel: Any) -> object:
    method, _, body = channel.basic_get(QUEUE)
    channel.taken[body] = method
    return body


def confirm(channel: Any, value: str) -> None:
    channel.basic_ack(channel.taken.pop(value.encode()).delivery_tag)
