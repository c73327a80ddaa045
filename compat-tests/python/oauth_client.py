"""librdkafka logs in with OAuth. `compat-tests/src/oauth/groups.rs` explains the arguments and the output."""

import sys
import uuid
from collections.abc import Callable
from functools import partial
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

TIMEOUT_SECONDS = 30


def write(producer: Producer, partition: int) -> None:
    errors: list[KafkaError | None] = []
    producer.produce("orders", b"order", partition=partition, on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_SECONDS)
    if not errors or errors[0] is not None:
        raise KafkaException(errors[0] if errors else "no response")


def read_first(settings: dict[str, Any], partition: int) -> None:
    # librdkafka reports a refusal of a consumer at most once, so each read takes a new one.
    consumer = Consumer(settings | {"group.id": "readers", "enable.auto.commit": False, "fetch.wait.max.ms": 50})
    consumer.assign([TopicPartition("orders", partition, 0)])
    error = consumer.list_topics("orders", TIMEOUT_SECONDS).topics["orders"].error
    message = consumer.poll(TIMEOUT_SECONDS) if error is None else None
    consumer.close()
    if error is not None:
        raise KafkaException(error)
    if message is None or message.error() is not None:
        raise KafkaException("no record" if message is None else message.error())


def create_topic(admin: AdminClient) -> None:
    for future in admin.create_topics([NewTopic(f"new-{uuid.uuid4()}", 1, 1)]).values():
        future.result()


def outcome(attempt: Callable[[], None]) -> str:
    try:
        attempt()
    except KafkaException as error:
        return "denied" if "TOPIC_AUTHORIZATION_FAILED" in str(error) else str(error)
    return "allowed"


def main(servers: str, url: str, account: str, secret: str) -> None:
    settings: dict[str, Any] = {
        "bootstrap.servers": servers,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": url,
        "sasl.oauthbearer.client.id": account,
        "sasl.oauthbearer.client.secret": secret,
        "topic.metadata.refresh.interval.ms": 1000,
    }
    producer, admin = Producer(settings), AdminClient(settings)
    attempts: list[Callable[[], None]] = []
    for partition in range(3):
        attempts += [partial(write, producer, partition), partial(read_first, settings, partition)]
    attempts.append(partial(create_topic, admin))
    for _ in sys.stdin:
        print(*map(outcome, attempts), flush=True)


main(*sys.argv[1:])
