"""Calculates the settling time: how long a partition must hold the QDevice's vote before it may use the vote.

When the vote moves to a new partition, the old partition does not notice at once. After the settling time,
the old partition can no longer be using the vote. In general, the settling time is the sum of three delays:

- The QDevice's ``timeout`` plus its ``sync_timeout``. After this time, a node that has lost the vote reports
  the loss.
- Corosync's ``token`` timeout plus its ``consensus`` timeout. After this time, Corosync has noticed any
  missing members.
- ``PAUSE_SECONDS``. If a node's store process was frozen for longer than this, it leaves the group of stores.

For timeouts that are not configured, this module uses the defaults from corosync.conf(5) and
corosync-qdevice(8).

A shorter time is enough if QNetd uses the ffsplit algorithm and Corosync has confirmed the vote for the
current ring (Corosync's membership). The settling time is then only the timeout after which QNetd drops a
silent node. By then, every other partition has lost quorum at least briefly. After such a loss, a partition
that needs the QDevice's vote can't write until all its former members are back (``protocol.views``). A node B
in another partition loses the vote in one of three ways:

- B is connected to QNetd. QNetd first denies the vote to B's ring, and waits for B's acknowledgement. Only
  then does QNetd grant the vote to this partition.
- B is disconnected from QNetd. B drops the vote by itself before it can get the vote again.
- B's ring changes while QNetd's denial is in transit. Within the timeout, QNetd either hears from B or drops
  B. The settling time exists for this case.

docs/design/cluster.md has an example.

A restarted store need not wait again if Corosync's ring and the store's group are the same as before the
restart. This is safe because all other partitions have been without quorum since this ring first used the
vote. To write again, they would need a member of this partition.
"""

from __future__ import annotations

from pathlib import Path

from kvorum.corosync import Configuration, DocumentError, Section
from kvorum.store.protocol import PAUSE_SECONDS

_TOKEN_MS, _COEFFICIENT_MS = 3000, 650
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
        detection_ms = 2.2 * (_TOKEN_MS + 30 * _COEFFICIENT_MS)
        return (_DEVICE_MS + _DEVICE_SYNC_MS + detection_ms) / 1000 + PAUSE_SECONDS


def of_configuration(configuration: Configuration, confirmed: bool = False) -> float:
    """Returns how long a partition must hold the QDevice's vote before the vote counts, in seconds.

    ``configuration`` is the parsed corosync.conf. ``confirmed`` means that Corosync confirmed the vote for
    the current ring.
    """
    quorum = configuration.document.section("quorum")
    device = quorum.section("device") if quorum is not None else None
    if device is not None and confirmed and _uses_ffsplit(device):
        return _QNETD_TIMEOUT_FACTOR * _milliseconds(device, "timeout", _DEVICE_MS) / 1000
    device_ms = _DEVICE_MS + _DEVICE_SYNC_MS
    if device is not None:
        device_ms = _milliseconds(device, "timeout", _DEVICE_MS) + _milliseconds(
            device, "sync_timeout", _DEVICE_SYNC_MS
        )
    return device_ms / 1000 + failure_detection_seconds(configuration) + PAUSE_SECONDS


def failure_detection_seconds(configuration: Configuration) -> float:
    """Returns the longest time in seconds that Corosync takes to notice missing members."""
    totem = configuration.totem
    coefficient = _milliseconds(totem, "token_coefficient", _COEFFICIENT_MS)
    extra_nodes = max(0, len(configuration.nodes) - 2)
    token = _milliseconds(totem, "token", _TOKEN_MS) + extra_nodes * coefficient
    # Corosync's default for consensus is 1.2 times the token timeout.
    return (token + (_milliseconds(totem, "consensus", 0) or 1.2 * token)) / 1000


def _uses_ffsplit(device: Section) -> bool:
    net = device.section("net")
    return device.get("model") == "net" and net is not None and net.get("algorithm") == "ffsplit"


def _milliseconds(section: Section, key: str, default: int) -> int:
    value = section.get(key)
    return int(value) if value is not None and value.isdigit() else default
