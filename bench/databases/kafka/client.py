"""One partition holds all writes. A read appends a barrier, and replays the partition up to it."""

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

Client = tuple[Producer, Consumer, dict[bytes, bytes]]


def connect(host: str, port: int, timeout_s: float, fields: dict[str, str]) -> Client:
    common = {"bootstrap.servers": f"{host}:{port}", "log_level": 0}
    consumer = Consumer({**common, "group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error"})
    consumer.assign([TopicPartition("kv", 0, OFFSET_BEGINNING)])
    writes = {"acks": fields["acks"], "retries": 0, "message.timeout.ms": int(timeout_s * 1000)}
    return Producer({**common, **writes}), consumer, {}


def put(client: Client, key: str, value: str) -> object:
    reports = []
    client[0].produce("kv", value, key, partition=0, on_delivery=lambda _, message: reports.append(message))
    client[0].flush()
    assert not reports[0].error(), reports[0].error()
    return reports[0].offset()


def get(client: Client, key: str, linearizable: bool) -> bytes | None:
    _, consumer, values = client
    barrier = put(client, "barrier", "")
    while (message := consumer.poll(5)) is not None and not message.error():
        if message.offset() == barrier:
            return values.get(key.encode())
        values[message.key()] = message.value()
    raise TimeoutError("the barrier did not arrive")
