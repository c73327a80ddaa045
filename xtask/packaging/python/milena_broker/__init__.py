"""Starts Milena, a Kafka-compatible broker, for a test."""

from __future__ import annotations

import os
import sys
from collections.abc import ItemsView, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING, Any, TypedDict

from ._launcher import BINARY, Launcher, MilenaError

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack  # noqa: UP035 (typing has these only since Python 3.11)

__all__ = ["BINARY", "Cluster", "MilenaError", "Node", "Requests", "Rule"]


@dataclass(frozen=True)
class Node:
    """One broker. Its addresses stay the same across restarts."""

    id: int
    address: str
    schema_registry_url: str
    console_url: str
    metrics_url: str
    log: str


class Requests(TypedDict, total=False):
    """Selects the requests that a rule affects. `count` is 1 by default; None means every request until `clear_rules`."""

    count: int | None
    node: int
    topic: str
    client_id: str


class Rule:
    """A fault that the cluster applies to matching requests."""

    def __init__(self, launcher: Launcher, command: str, **fields: object) -> None:
        self._launcher = launcher
        self._id = launcher.ask(command, **fields)["rule"]

    def fired(self) -> int:
        """Returns how many requests the rule has affected so far."""
        return int(self._launcher.ask("fired", rule=self._id)["fired"])


class Cluster:
    """A cluster on loopback. It runs until `stop` is called, or until this process exits.

    Each command returns when it has taken effect, or raises `MilenaError`. The first node is 1. APIs and errors have
    Kafka's names, such as `Produce` and `NOT_LEADER_OR_FOLLOWER`.
    """

    def __init__(
        self,
        *,
        nodes: int = 1,
        topics: Iterable[str] | Mapping[str, int] = (),
        topic_configs: Mapping[str, Mapping[str, str | int]] = {},
        overrides: Mapping[str, str | int] = {},
        port: int | None = None,
        schema_registry_port: int | None = None,
        dir: str | os.PathLike[str] | None = None,
        sasl: bool = False,
        tls: bool = False,
        acls: bool = False,
        fast_retention: bool = False,
    ) -> None:
        """`topics` is `{"orders": 3}` or `["orders:3"]`. `overrides` are broker configs."""
        if isinstance(topics, Mapping):
            topics = [f"{name}:{partitions}" for name, partitions in topics.items()]
        words = [f"--topic={topic}" for topic in ([topics] if isinstance(topics, str) else topics)]
        for topic, configs in _items("topic_configs", topic_configs):
            words += [f"--topic-config={topic}:{key}={it}" for key, it in _items(f"topic_configs[{topic!r}]", configs)]
        words += [f"--override={key}={value}" for key, value in _items("overrides", overrides)]

        path = None if dir is None else os.fspath(dir)
        values = {"nodes": nodes, "port": port, "schema-registry-port": schema_registry_port, "dir": path}
        words += [f"--{name}={value}" for name, value in values.items() if value is not None]
        for name, is_set in {"sasl": sasl, "tls": tls, "acls": acls, "fast_retention": fast_retention}.items():
            if not isinstance(is_set, bool):
                raise TypeError(f"{name} must be True or False")
            if is_set:
                words.append("--" + name.replace("_", "-"))

        self._launcher = Launcher(words)
        ready = self._launcher.ready
        self.bootstrap_servers: str = ready["bootstrap_servers"]
        self.schema_registry_url: str = ready["schema_registry_url"]
        self.nodes = [_node(node) for node in ready["nodes"]]
        self.client_config: dict[str, Any] = ready["client_config"]
        """The configs that connect a client of librdkafka, with SASL as the user `admin`."""
        self.env: dict[str, str] = ready["env"]
        """The environment variables that lead a child process, such as `milena topics`, to this cluster."""
        self.users: dict[str, str] = ready["users"]
        """The password of each SASL user."""
        self.ca_file: str | None = ready["ca_file"]
        """With TLS, the certificate of the CA in PEM format."""

    def kill(self, node: int) -> None:
        """Kills a node with SIGKILL."""
        self._launcher.ask("kill", node=node)

    def stop_node(self, node: int) -> None:
        """Stops a node with a controlled shutdown."""
        self._launcher.ask("stop", node=node)

    def start(self, node: int) -> None:
        """Starts a killed or stopped node again, and waits until it accepts clients."""
        self._launcher.ask("start", node=node)

    def pause(self, node: int) -> None:
        """Freezes a node. Its connections stay open."""
        self._launcher.ask("pause", node=node)

    def resume(self, node: int) -> None:
        """Lets a paused node continue."""
        self._launcher.ask("resume", node=node)

    def fail(self, api: str, error: str | int, **requests: Unpack[Requests]) -> Rule:
        """Responds to the next request with an error, without executing it."""
        return Rule(self._launcher, "fail", api=api, error=error, **requests)

    def lose_response(self, api: str, **requests: Unpack[Requests]) -> Rule:
        """Executes the next request, and closes its connection instead of responding."""
        return Rule(self._launcher, "lose_response", api=api, **requests)

    def lose_request(self, api: str, **requests: Unpack[Requests]) -> Rule:
        """Closes the connection of the next request, without executing it."""
        return Rule(self._launcher, "lose_request", api=api, **requests)

    def delay(self, api: str, ms: int, **requests: Unpack[Requests]) -> Rule:
        """Executes the next request only after a delay."""
        return Rule(self._launcher, "delay", api=api, ms=ms, **requests)

    def clear_rules(self) -> None:
        """Removes all rules, and ends running delays."""
        self._launcher.ask("clear")

    def disconnect(self, *, node: int | None = None, client_id: str | None = None) -> int:
        """Closes the connections of clients, and returns their number."""
        return int(self._launcher.ask("disconnect", node=node, client_id=client_id)["connections"])

    def expel(self, group: str, *, client_id: str | None = None) -> int:
        """Removes members from a group, as their session timeouts would. Returns their number."""
        return int(self._launcher.ask("expel", group=group, client_id=client_id)["members"])

    def move_leader(self, topic: str, partition: int, node: int | None = None) -> Node:
        """Makes `node`, or any other node, the partition's leader. Returns that node."""
        return _node(self._launcher.ask("move_leader", topic=topic, partition=partition, node=node)["node"])

    def move_group_coordinator(self, group: str, node: int | None = None) -> Node:
        """Makes `node`, or any other node, the group's coordinator. Returns that node."""
        return _node(self._launcher.ask("move_coordinator", group=group, node=node)["node"])

    def move_transaction_coordinator(self, transactional_id: str, node: int | None = None) -> Node:
        """Makes `node`, or any other node, the coordinator of a `transactional.id`. Returns that node."""
        return _node(self._launcher.ask("move_coordinator", transactional_id=transactional_id, node=node)["node"])

    def keep_logs(self) -> str:
        """Keeps the log files after the cluster has stopped. Returns the path and the end of each node's log."""
        return str(self._launcher.ask("keep_logs")["report"])

    def stop(self) -> None:
        """Stops all nodes, and removes their data unless `dir` was given."""
        self._launcher.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: object, _traceback: object) -> None:
        """After a failure, it keeps the logs, and prints their ends."""
        try:
            if error is not None and not isinstance(error, (GeneratorExit, KeyboardInterrupt, SystemExit)):
                with suppress(MilenaError):
                    print(self.keep_logs(), file=sys.stderr)
        finally:
            self.stop()


def _node(description: Mapping[str, Any]) -> Node:
    return Node(*(description[field.name] for field in fields(Node)))


def _items(name: str, mapping: object) -> ItemsView[str, Any]:
    if not isinstance(mapping, Mapping):
        raise TypeError(f"{name} must be a mapping")
    return mapping.items()
