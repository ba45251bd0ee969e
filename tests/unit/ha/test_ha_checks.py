"""Tests the warnings about a cluster whose timeouts don't suit HA."""

from __future__ import annotations

import pytest

from kvorum.ha.fencing.timing import Timing
from kvorum.ha.outlook.late_qdevice import late_qdevice_warnings
from kvorum.store.corosync import Configuration

CONFIGURATION = """
totem {{
  cluster_name: home
  config_version: 1
  version: 2
  {token}
}}
nodelist {{
  {nodes}
}}
quorum {{
  provider: corosync_votequorum
  device {{
    model: net
    votes: 1
    timeout: {timeout}
    net {{
      algorithm: ffsplit
      host: 192.0.2.9
    }}
  }}
}}
"""


def cluster(nodes: int, token: str, timeout: int) -> Configuration:
    listed = "".join(
        f"node {{\n name: n{n}\n nodeid: {n}\n quorum_votes: 1\n ring0_addr: 192.0.2.{n}\n}}\n"
        for n in range(1, nodes + 1)
    )
    return Configuration.read(CONFIGURATION.format(token=token, nodes=listed, timeout=timeout))


@pytest.mark.parametrize(
    ("nodes", "token", "timeout", "seconds"),
    [(2, "token: 1000", 3000, 0), (2, "", 3000, 10), (2, "token: 1000", 10000, 14), (4, "", 3000, 0)],
)
def test_a_vote_that_counts_after_the_watchdog_has_fired_is_warned_of(
    nodes: int, token: str, timeout: int, seconds: int
) -> None:
    warnings = late_qdevice_warnings(cluster(nodes, token, timeout), Timing())
    assert bool(warnings) == bool(seconds)
    if seconds:
        assert f"counts only after {seconds} s" in warnings[0]
