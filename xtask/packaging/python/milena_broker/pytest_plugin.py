"""The pytest fixture `milena`."""

from collections.abc import Iterator

import pytest

from . import Cluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "milena(nodes, topics, overrides): the cluster of the fixture milena")


@pytest.fixture
def milena(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A fresh Kafka-compatible cluster for each test. `pytest.mark.milena` takes the arguments of `Cluster`."""
    marker = request.node.get_closest_marker("milena")
    with Cluster(*marker.args, **marker.kwargs) if marker else Cluster() as cluster:
        yield cluster
