"""Starts Milena, a Kafka-compatible broker, for a test."""

import json
import subprocess
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

BINARY = Path(__file__).with_name("milena")


class MilenaError(Exception):
    """The cluster did not start, or refused a command."""


@dataclass(frozen=True)
class Node:
    """One broker. Its addresses stay the same across restarts."""

    id: int
    address: str
    schema_registry_url: str
    console_url: str
    metrics_url: str
    log: str


class Cluster:
    """A fresh cluster on loopback. It runs until `stop` is called, or until this process exits.

    A topic is written as `name:partitions`. `overrides` are broker configs.
    """

    def __init__(self, *, nodes: int = 1, topics: Iterable[str] = (), overrides: Mapping[str, "str | int"] = {}) -> None:
        command = [str(BINARY), "dev", "--json", f"--nodes={nodes}"]
        command += [f"--topic={topic}" for topic in ([topics] if isinstance(topics, str) else topics)]
        command += [f"--override={key}={value}" for key, value in overrides.items()]
        # In its own session, the cluster survives Ctrl-C and stays available for the tests' teardown.
        pipe = subprocess.PIPE
        self._launcher = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=pipe, encoding="utf-8", start_new_session=True
        )
        self._unread = 0
        try:
            ready = self._read()
        except BaseException:
            self.stop()
            raise
        self.bootstrap_servers: str = ready["bootstrap_servers"]
        self.schema_registry_url: str = ready["schema_registry_url"]
        self.nodes = [Node(*(node[field.name] for field in fields(Node))) for node in ready["nodes"]]

    def kill(self, node: int) -> None:
        """Kills a node with SIGKILL. The first node is 1."""
        self._ask(f"kill {node}")

    def start(self, node: int) -> None:
        """Starts a killed node again, and waits until it accepts clients."""
        self._ask(f"start {node}")

    def pause(self, node: int) -> None:
        """Freezes a node. Its connections stay open."""
        self._ask(f"pause {node}")

    def resume(self, node: int) -> None:
        """Lets a paused node continue."""
        self._ask(f"resume {node}")

    def stop(self) -> None:
        """Stops all nodes, and removes their data."""
        if self._launcher.returncode is None:
            # A forked child may hold the launcher's input open.
            self._launcher.terminate()
            self._launcher.communicate()

    def __enter__(self) -> "Cluster":  # noqa: PYI034 (Self needs Python 3.11)
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _ask(self, command: str) -> None:
        if self._launcher.poll() is not None:
            raise MilenaError("the cluster has stopped")
        print(command, file=self._launcher.stdin, flush=True)
        # An exception, such as a test's timeout, may have interrupted an earlier call.
        self._unread += 1
        while self._unread:
            error = self._read().get("error")
            self._unread -= 1
        if error:
            raise MilenaError(error)

    def _read(self) -> Any:
        assert self._launcher.stdout is not None
        if line := self._launcher.stdout.readline():
            return json.loads(line)
        raise MilenaError(self._launcher.communicate()[1].strip() or "the cluster has stopped")
