import pytest
from confluent_kafka import Consumer, Producer
from milena_broker import Cluster


@pytest.mark.milena(nodes=3, topics=["orders:1"])
def test_an_order_survives_its_leader(milena: Cluster) -> None:
    servers = milena.bootstrap_servers
    producer = Producer({"bootstrap.servers": servers})
    producer.produce("orders", b"first")
    assert producer.flush(60) == 0

    milena.kill(producer.list_topics("orders").topics["orders"].partitions[0].leader)

    consumer = Consumer({"bootstrap.servers": servers, "group.id": "shop", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    message = consumer.poll(60)
    assert message is not None and message.value() == b"first"
    consumer.close()
