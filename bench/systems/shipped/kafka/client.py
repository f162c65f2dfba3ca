"""A Kafka client for the log workload. One partition is the log, and its offsets are the positions."""

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

Client = tuple[Producer, Consumer]
TOPIC = "log"
PAST_THE_END = (KafkaError._PARTITION_EOF, KafkaError._AUTO_OFFSET_RESET)  # noqa: SLF001


def connect(host: str, port: int, timeout_s: float, fields: dict[str, str]) -> Client:
    common = {"bootstrap.servers": f"{host}:{port}", "log_level": 0}
    writes = {"acks": fields["acks"], "linger.ms": 0, "message.timeout.ms": int(timeout_s * 1000)}
    # Even with retries=0, a change of the leader duplicated an entry. Idempotence needs acks=all.
    if fields["acks"] == "all":
        writes["enable.idempotence"] = True
    else:
        writes["retries"] = 0
    reads = {"group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "error", "fetch.wait.max.ms": 20}
    return Producer(common | writes), Consumer(common | reads | {"enable.partition.eof": True})


def init(client: Client) -> None:
    producer, _ = client
    topic = producer.list_topics(TOPIC, 2).topics[TOPIC]  # A producer's request creates the topic.
    assert topic.partitions, topic.error


def append(client: Client, value: str) -> object:
    producer, _ = client
    reports = []
    producer.produce(TOPIC, value, partition=0, on_delivery=lambda _, message: reports.append(message))
    producer.flush()
    assert not reports[0].error(), reports[0].error()
    return reports[0].offset()


def read(client: Client, start: int) -> list[tuple[int, bytes]]:
    _, consumer = client
    entries = []
    consumer.assign([TopicPartition(TOPIC, 0, start)])
    while True:
        message = consumer.poll(5)
        if message is None or message.error():
            break
        entries.append((message.offset(), message.value()))
    consumer.unassign()
    if not entries:
        if message is None:
            raise KafkaException("no response")
        if message.error().code() not in PAST_THE_END:
            raise KafkaException(message.error())
    return entries
