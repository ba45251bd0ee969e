"""Gives the tests with third-party clients a running node."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import served_node
from unit.monitoring.metrics.conftest import world  # noqa: F401


@pytest.fixture
def served(tmp_path: Path) -> Iterator[served_node.Served]:
    with served_node.running(tmp_path) as node:
        yield node
