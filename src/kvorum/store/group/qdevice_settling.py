"""Calculates the settling time: how long a partition must hold the QDevice's vote before the vote counts.

When the vote moves to a new partition, the old partition does not notice at once. The new partition waits
until the old one has certainly stopped using the vote. In general, this wait is the sum of three delays:

- The QDevice's ``timeout`` plus its ``sync_timeout``. By then, a node that has lost the vote reports the
  loss.
- Corosync's ``token`` timeout plus its ``consensus`` timeout. By then, Corosync has noticed any missing
  members.
- ``PAUSE_SECONDS``. A store process that freezes for longer than this leaves its group.

The wait can be shorter with QNetd's ffsplit algorithm (see ``of_configuration``). The default timeouts come
from corosync.conf(5) and corosync-qdevice(8). docs/design/cluster.md has an example.

A store may restart after its partition has completed the wait. It need not wait again if Corosync's ring is
unchanged, and the same nodes still run a store. This is safe because all other partitions lost quorum during
the completed wait. They can't regain quorum without a member of this partition.
"""

from __future__ import annotations

from pathlib import Path

from kvorum.store.corosync import Configuration, DocumentError, Section
from kvorum.store.corosync.timeouts import (
    DEFAULT_COEFFICIENT_MS,
    DEFAULT_TOKEN_MS,
    failure_detection_seconds,
    milliseconds,
)
from kvorum.store.protocol.stall import PAUSE_SECONDS

_DEVICE_MS, _DEVICE_SYNC_MS = 10_000, 30_000
_QNETD_TIMEOUT_FACTOR = 1.5 * 0.8
"""The time after which QNetd drops a silent node, as a multiple of the QDevice's ``timeout``. QNetd waits for
1.5 heartbeat intervals, and one interval is 0.8 times ``timeout``.
"""


def settle_seconds(config: Path, confirmed: bool = False) -> float:
    """Returns how long a partition must hold the QDevice's vote before the vote counts, in seconds.

    ``config`` is the path of corosync.conf. If the file is unreadable, a default is returned. ``confirmed``
    means that Corosync confirmed the vote for the current ring.
    """
    try:
        return of_configuration(Configuration.read(config.read_text()), confirmed)
    except (OSError, DocumentError):
        detection_ms = 2.2 * (DEFAULT_TOKEN_MS + 30 * DEFAULT_COEFFICIENT_MS)
        return (_DEVICE_MS + _DEVICE_SYNC_MS + detection_ms) / 1000 + PAUSE_SECONDS


def of_configuration(configuration: Configuration, confirmed: bool = False) -> float:
    """Returns how long a partition must hold the QDevice's vote before the vote counts, in seconds.

    ``configuration`` is the parsed corosync.conf. ``confirmed`` means that Corosync confirmed the vote for
    the current ring.
    """
    quorum = configuration.document.section("quorum")
    device = quorum.section("device") if quorum is not None else None
    if device is not None and confirmed and _uses_ffsplit(device):
        # With ffsplit, it is enough to wait as long as QNetd waits for a silent node. By then, every node in
        # another partition has lost the vote, in one of three ways:
        # - The node is connected to QNetd. QNetd withdraws the vote from the node and waits for the
        #   acknowledgement. Only then does QNetd grant the vote to this partition.
        # - The node is disconnected from QNetd. The node gives up the vote before it reconnects.
        # - The node's ring changes while the withdrawal is in transit. The wait exists for this case: before
        #   the wait ends, QNetd either hears from the node or disconnects it.
        # Even a brief loss of quorum is enough. Afterwards, a partition that needs the QDevice's vote can't
        # write until all its former members are back (see protocol.views).
        return _QNETD_TIMEOUT_FACTOR * milliseconds(device, "timeout", _DEVICE_MS) / 1000
    device_ms = _DEVICE_MS + _DEVICE_SYNC_MS
    if device is not None:
        device_ms = milliseconds(device, "timeout", _DEVICE_MS) + milliseconds(
            device, "sync_timeout", _DEVICE_SYNC_MS
        )
    return device_ms / 1000 + failure_detection_seconds(configuration) + PAUSE_SECONDS


def _uses_ffsplit(device: Section) -> bool:
    net = device.section("net")
    return device.get("model") == "net" and net is not None and net.get("algorithm") == "ffsplit"
