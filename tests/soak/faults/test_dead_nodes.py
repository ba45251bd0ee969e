"""Tests that requests to a powered-off or frozen node fail with HTTP status 595 within 3 s.

The other nodes must keep working.
"""

from __future__ import annotations

import json
import time
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest
from lab_cluster import NODES
from lab_login import log_in, send

if TYPE_CHECKING:
    from lab_cluster import Cluster

ANSWER_LIMIT_S = 3.0
Answer = tuple[int, str, str]


@pytest.fixture
def cookie(cluster: Cluster) -> str:
    """Returns the cookie of a logged-in browser."""
    ticket = json.loads(log_in(cluster, "n1", cluster.lab.password)[2])["data"]["ticket"]
    return f"PVEAuthCookie={urllib.parse.quote(ticket, safe='')}"


@pytest.fixture
def hanging_path(cluster: Cluster) -> Iterator[str]:
    """An API path on n3 that hangs if the test freezes n3's pvedaemon but leaves its pveproxy running."""
    yield "/api2/json/nodes/n3/syslog"
    cluster.lab.recover()
    cluster.run("n3", "systemctl", "kill", "-s", "CONT", "--kill-whom=main", "pvedaemon")
    cluster.settled()


def timed(cluster: Cluster, path: str, cookie: str, node: str = "n1") -> tuple[Answer, float]:
    """Sends one request, and returns the answer and its arrival time."""
    answer = send(cluster, node, "GET", path, Cookie=cookie)
    return answer, time.monotonic()


def assert_answers_in_time(cluster: Cluster, inject_fault: Callable[[], float]) -> None:
    """Check that the slowest answer after a fault takes less than ``ANSWER_LIMIT_S``.

    ``inject_fault`` injects the fault and returns the slowest answer's duration. It gets three tries,
    because the host may be busy.
    """
    slowest_s = [inject_fault()]
    while slowest_s[-1] >= ANSWER_LIMIT_S:
        assert len(slowest_s) < 3, slowest_s
        cluster.lab.recover()
        cluster.settled()
        slowest_s.append(inject_fault())
    print(f"the slowest answers came after {slowest_s} s")


@pytest.mark.parametrize("fault", ["cut", "freeze"])
def test_a_request_for_a_dead_node_is_595_with_its_name_within_three_seconds(
    cluster: Cluster, cookie: str, fault: str
) -> None:
    path = "/api2/json/nodes/n3/status"

    def inject_fault() -> float:
        assert send(cluster, "n1", "GET", path, Cookie=cookie)[0] == 200  # opens a pooled connection
        getattr(cluster.lab, fault)("n3")
        slowest_s = 0.0
        for _ in range(3):  # on the pooled connection, then on new ones
            start = time.monotonic()
            (status, reason, _), answered_at = timed(cluster, path, cookie)
            assert (status, "node 'n3'" in reason) == (595, True), (status, reason)
            slowest_s = max(slowest_s, answered_at - start)
        return slowest_s

    assert_answers_in_time(cluster, inject_fault)


@pytest.mark.parametrize("fault", ["cut", "freeze"])
def test_a_request_that_began_before_is_595_within_three_seconds_of_the_death(
    cluster: Cluster, cookie: str, hanging_path: str, fault: str
) -> None:
    def inject_fault() -> float:
        cluster.run_ok("n3", "systemctl", "kill", "-s", "STOP", "--kill-whom=main", "pvedaemon")
        slowest_s = 0.0
        with ThreadPoolExecutor(4) as pool:
            futures: list[Future[tuple[Answer, float]]] = [
                pool.submit(timed, cluster, hanging_path, cookie, node) for node in ("n1", "n1", "n2")
            ]
            time.sleep(4)  # requests keep waiting as long as n3 answers liveness probes
            assert not any(future.done() for future in futures), [
                future.result() for future in futures if future.done()
            ]
            getattr(cluster.lab, fault)("n3")
            died_at = time.monotonic()  # taken afterwards: the lab's own delay must not count
            for future in futures:
                (status, reason, _), answered_at = future.result(30)
                assert (status, "node 'n3'" in reason) == (595, True), (status, reason)
                slowest_s = max(slowest_s, answered_at - died_at)
        return slowest_s

    assert_answers_in_time(cluster, inject_fault)


@pytest.mark.parametrize("fault", ["cut", "freeze"])
def test_the_page_keeps_working_on_the_other_nodes(
    cluster: Cluster, cookie: str, fault: str, record: Callable[[str], None] = print
) -> None:
    """Check that n1 and n2 keep answering the page's requests while n3 fails."""
    getattr(cluster.lab, fault)("n3")
    died_at, slowest = time.monotonic(), 0.0
    offline: set[str] = set()
    while len(offline) < 2 or time.monotonic() - died_at < 8:
        for node in NODES[:2]:
            for path in (
                "/",
                "/api2/json/cluster/resources",
                "/api2/json/cluster/status",
                "/api2/json/nodes",
            ):
                start = time.monotonic()
                status, reason, body = send(cluster, node, "GET", path, Cookie=cookie)
                slowest = max(slowest, time.monotonic() - start)
                assert status == 200, (node, path, reason)
                if path.endswith("/nodes"):
                    rows = {row["node"]: row["status"] for row in json.loads(body)["data"]}
                    if rows["n3"] != "online":
                        offline.add(node)
        assert time.monotonic() - died_at < 60, "n3 is still shown online"
    record(f"{fault}: slowest answer {slowest * 1000:.0f} ms")
    assert slowest < ANSWER_LIMIT_S


def test_the_first_write_request_reaches_a_rebooted_node(cluster: Cluster) -> None:
    """Send a write request to n3 after a power cut.

    The other nodes still hold connections to n3, and don't know that these connections are dead.
    """
    change = ("pvesh", "create", "/nodes/n3/services/pveproxy/reload")
    cluster.run_ok("n1", *change)
    cluster.lab.cut("n3")
    cluster.lab.power("n3")
    cluster.settled()
    cluster.run_ok("n1", *change)


def test_a_dead_nodes_tasks_stay_in_the_lists(cluster: Cluster, cookie: str) -> None:
    """Check the task lists of the cluster and of a dead node. The other nodes serve both from memory."""
    cluster.run_ok("n3", "pvesh", "create", "/nodes/n3/services/pveproxy/reload")
    listed = cluster.get("n3", "/nodes/n3/tasks")
    assert isinstance(listed, list)
    upid = listed[0]["upid"]
    cluster.until("n1", f"pvesh get /cluster/tasks --output-format json | grep -q '{upid}'")
    cluster.lab.cut("n3")
    for path in ("/api2/json/cluster/tasks", "/api2/json/nodes/n3/tasks"):
        deadline = time.monotonic() + 30
        while True:
            status, reason, body = send(cluster, "n1", "GET", path, Cookie=cookie)
            if status == 200 or time.monotonic() > deadline:
                break
        assert status == 200, (path, reason)
        assert upid in {row["upid"] for row in json.loads(body)["data"]}, path
