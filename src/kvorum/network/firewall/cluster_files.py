"""Declares the firewall's files in /etc/pve."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from kvorum.core.entry_checks import Known
from kvorum.core.guest_types import DEFAULTS_FILE
from kvorum.core.sections import Problem
from kvorum.network.firewall import joining, trial
from kvorum.network.firewall.document import Level
from kvorum.network.firewall.large_files import in_worker
from kvorum.network.firewall.model import CLUSTER_FILE, GUEST_FILE, HOST_FILE
from kvorum.network.firewall.stored import CONSENT_FILE, Target
from kvorum.store.cluster_files import Carried, ClusterFile


def _declared(template: str, level: Level) -> ClusterFile:
    target = Target(level)

    def check(text: str, known: Known) -> Iterable[Problem]:
        return target.resolved(lambda path: text if path == target.path else known.text(path)).problems

    return ClusterFile(template, check=check, run=in_worker, report=None if level is Level.GUEST else str)


FILES = (
    # First, because a guest's path matches it too.
    replace(_declared(CLUSTER_FILE, Level.CLUSTER), carried=Carried(joining.pack, joining.unpack)),
    _declared(GUEST_FILE, Level.GUEST),
    _declared(HOST_FILE, Level.HOST),
    ClusterFile(CONSENT_FILE),
    ClusterFile(DEFAULTS_FILE),
    ClusterFile(trial.FILE),
)
