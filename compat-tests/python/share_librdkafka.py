"""A share consumer of librdkafka: bootstrap servers, and the name of the group and its topic.

Each partition has four records. Offset 1 is released once, offset 2 is rejected, and the others are accepted.
"""

import sys
import time

from confluent_kafka import AcknowledgeType, ShareConsumer

DELIVERIES = 15


def verdict(offset: int, count: int) -> AcknowledgeType:
    if offset == 1 and count == 1:
        return AcknowledgeType.RELEASE
    return AcknowledgeType.REJECT if offset == 2 else AcknowledgeType.ACCEPT


def main(server: str, name: str) -> None:
    settings = {"bootstrap.servers": server, "group.id": name, "share.acknowledgement.mode": "explicit"}
    seen: list[str] = []
    give_up = time.monotonic() + 120
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([name])
        while len(seen) < DELIVERIES and time.monotonic() < give_up:
            for message in consumer.poll(0.1):
                offset, count = message.offset(), message.delivery_count()
                seen.append(f"{message.partition()}:{offset} {message.value()!r} delivery {count}")
                consumer.acknowledge(message, verdict(offset, count))
            seen.extend(f"commit: {error}" for error in consumer.commit_sync().values() if error)
    print("\n".join(sorted(seen)))


main(*sys.argv[1:])
