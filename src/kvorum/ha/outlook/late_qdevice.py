"""Predicts whether the QDevice's vote comes in time to save the nodes that outlive another one."""

from __future__ import annotations

from kvorum.ha.daemons.cluster import ballot_of
from kvorum.ha.fencing.ballots import Ballots
from kvorum.ha.fencing.timing import Timing
from kvorum.store.corosync import Configuration
from kvorum.store.corosync.timeouts import failure_detection_seconds


def late_qdevice_warnings(configuration: Configuration, timing: Timing) -> list[str]:
    """Returns a warning if the quorum device's vote would come too late after a node fails.

    For example, if node A of a two-node cluster fails, node B needs the device's vote to renew its lease. If
    the vote comes too late, node B pauses its HA guests or is reset. Without that risk, the list is empty.
    """
    ballot = ballot_of(configuration)
    survives = all(Ballots([ballot]).majority(ballot.votes.keys() - {lost}) for lost in ballot.votes)
    if configuration.device is None or survives:
        return []
    # Imported late, because it loads the store's whole protocol.
    from kvorum.store.group.qdevice_settling import of_configuration

    vote_delay = failure_detection_seconds(configuration) + of_configuration(configuration, confirmed=True)
    reset_delay = timing.lease + timing.watchdog - timing.interval
    if vote_delay < reset_delay:
        return []
    return [
        f"If a node fails, the quorum device's vote counts only after {vote_delay:.0f} s, but the other "
        f"node pauses its HA guests or is reset within {reset_delay:.0f} s. In /etc/pve/corosync.conf, set "
        "totem.token to 1000 and quorum.device.timeout to 2500."
    ]
