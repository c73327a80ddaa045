"""The fixtures' options, the commands that the manual's examples do not use, and the report of a failed test."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from milena_broker import Cluster, MilenaError


def send(config: dict[str, Any], topic: str = "orders") -> "int | None":
    """Sends one record, and returns its error code."""
    errors: list[KafkaError | None] = []
    producer = Producer(config | {"message.timeout.ms": 60_000})
    producer.produce(topic, b"value", partition=0, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
    return errors[0].code() if errors[0] else None


def leader(cluster: Cluster) -> int:
    admin = AdminClient(cluster.client_config)
    return int(admin.list_topics(timeout=60).topics["orders"].partitions[0].leader)


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


@pytest.fixture(scope="module")
def seeded(milena_session: Cluster) -> Cluster:
    assert send(milena_session.client_config) is None
    return milena_session


def test_a_fixture_of_a_module_can_use_the_session_cluster(seeded: Cluster) -> None:
    admin = AdminClient(seeded.client_config)
    metadata = admin.list_topics(timeout=60)
    assert (len(metadata.brokers), len(metadata.topics["orders"].partitions)) == (3, 3)


def test_a_rule_affects_only_the_selected_requests(seeded: Cluster) -> None:
    config = seeded.client_config | {"client.id": "till"}
    elsewhere = seeded.fail("Produce", "INVALID_RECORD", node=leader(seeded) % 3 + 1)
    rule = seeded.fail("Produce", "INVALID_RECORD", count=None, topic="orders", client_id="till")
    assert [send(config), send(config)] == [KafkaError.INVALID_RECORD] * 2
    assert send(seeded.client_config) is None

    seeded.clear_rules()
    rules = [seeded.lose_request("Produce", count=2), seeded.delay("Produce", 10)]
    assert send(config) is None
    assert [it.fired() for it in [elsewhere, rule, *rules]] == [0, 2, 2, 1]
    with pytest.raises(MilenaError, match="Prodce"):
        seeded.fail("Prodce", "INVALID_RECORD")
    with pytest.raises(MilenaError, match="client"):
        seeded.lose_response("Produce", client="till")  # type: ignore[call-arg]


def test_leaders_and_coordinators_move(seeded: Cluster) -> None:
    other = leader(seeded) % 3 + 1
    assert seeded.move_leader("orders", 0, other).id == other == leader(seeded)
    assert seeded.move_leader("orders", 0).id == leader(seeded) != other

    admin = AdminClient(seeded.client_config | {"client.id": "clerk"})
    assert seeded.move_group_coordinator("shop", 2) == seeded.nodes[1]
    assert admin.describe_consumer_groups(["shop"])["shop"].result(60).coordinator.id == 2
    assert seeded.expel("shop") == seeded.expel("shop", client_id="nobody") == 0
    assert seeded.disconnect(client_id="nobody") == 0 < seeded.disconnect(node=2, client_id="clerk")

    seeded.stop_node(other)
    assert send(seeded.client_config) is None
    seeded.start(other)


@pytest.mark.milena(topics="orders", acls=True, tls=True)
def test_only_the_admin_needs_no_acls(milena: Cluster) -> None:
    assert milena.ca_file is not None and "BEGIN CERTIFICATE" in Path(milena.ca_file).read_text()
    assert milena.client_config["security.protocol"] == "SASL_SSL"
    assert send(milena.client_config) is None
    alice = {"sasl.username": "alice", "sasl.password": milena.users["alice"]}
    assert send(milena.client_config | alice) == KafkaError.TOPIC_AUTHORIZATION_FAILED
    assert subprocess.check_output(["milena", "topics", "--list"], env={**os.environ, **milena.env}).endswith(b"orders\n")


@pytest.mark.milena(topics="orders", topic_configs={"orders": {"retention.ms": 1}}, fast_retention=True, sasl=True)
def test_a_short_retention_removes_a_record(milena: Cluster) -> None:
    assert milena.client_config["security.protocol"] == "SASL_PLAINTEXT"
    assert send(milena.client_config) is None
    with Consumer(milena.client_config | {"group.id": "shop"}) as consumer:
        wait_until(lambda: consumer.get_watermark_offsets(TopicPartition("orders", 0), timeout=60) == (1, 1))


def test_a_directory_keeps_topics_and_ports(tmp_path: Path) -> None:
    port, registry = free_port(), free_port()
    with Cluster(topics="orders", dir=tmp_path, port=port, schema_registry_port=registry) as cluster:
        assert cluster.schema_registry_url == f"http://127.0.0.1:{registry}"
    with Cluster(dir=tmp_path) as cluster:
        assert (cluster.bootstrap_servers, leader(cluster)) == (f"127.0.0.1:{port}", 1)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"topics": {"orders": {"partitions": 3}}}, "--topic orders"),
        ({"topic_configs": {"orders": "retention.ms=1"}}, "must be a mapping"),
        ({"topic_configs": {"orders": {"retention.ms": 1}}}, "orders"),
        ({"overrides": ["num.partitions=3"]}, "overrides must be a mapping"),
        ({"sasl": "PLAIN"}, "sasl must be True or False"),
        ({"port": 70_000}, "--port"),
    ],
)
def test_a_wrong_option_fails_at_once(options: dict[str, Any], message: str) -> None:
    with pytest.raises((TypeError, MilenaError), match=message):
        Cluster(**options)


FAILING_TESTS = """
import pytest
from milena_broker import Cluster

@pytest.fixture
def broken(milena): assert False

def test_passes(milena): pass
def test_own(milena): assert False
def test_session(milena_session): assert False
def test_fixture(broken): pass
def test_with():
    with Cluster(): assert False
@pytest.mark.milena(nodes=3)
def test_marker(milena_session): pass
"""


def test_a_failed_test_reports_and_keeps_the_logs(tmp_path: Path) -> None:
    (tmp_path / "test_failing.py").write_text(FAILING_TESTS)
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    command = [sys.executable, "-m", "pytest", "test_failing.py"]
    report = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False).stdout
    assert "3 failed, 1 passed, 2 errors" in report and "override the fixture milena_session_options" in report

    # The recipe for GitHub Actions uploads these files.
    logs = list(tmp_path.glob("milena-*/*.log"))
    assert len(logs) == 4
    for log in logs:
        assert str(log) in report
    assert report.count("Bootstrap server") >= 4
