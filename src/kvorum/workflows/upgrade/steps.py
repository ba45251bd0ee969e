"""Lists the steps of the migration, in their order."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.guest_types import DEFAULTS_FILE
from kvorum.store import Edit, Store
from kvorum.workflows.upgrade import (
    api_quirks,
    backup_heirs,
    backup_settings,
    failovers,
    firewall_defaults,
    intent_logs,
    patient_timing,
    realm_verify,
    state_files,
    zone_peers,
)

NodeStep = Callable[[Store, Path], None]
"""Migrates files in this node's state folder. It blocks, and raises ``KvorumError`` or ``OSError``.

The node may lack quorum, so the step only reads the store.
"""


@dataclass(frozen=True, slots=True)
class StoreStep:
    """Migrates one old form in the store. Several nodes may do that at once."""

    changes: Callable[[Store], Iterable[Callable[[Edit], None]]]
    """Yields a function for each transaction that is still needed. That function looks at the data again."""
    returns_in: tuple[str, ...] = ()
    """The files and folders in which the old form can appear while the daemon runs."""
    returns_while_mixed: tuple[str, ...] = ()
    """The same for busy folders, which count only while a node has the previous release."""
    after_last_node: bool = False
    """Whether the step waits until all nodes are upgraded, because the previous release needs the form."""


NODE_STEPS: tuple[NodeStep, ...] = (state_files.migrate, intent_logs.forget_bases)
STORE_STEPS = (
    StoreStep(failovers.changes, returns_in=(failovers.JOURNALS,)),
    StoreStep(intent_logs.changes),  # after the failovers, because it changes the records that they store
    StoreStep(backup_heirs.changes),
    StoreStep(backup_settings.changes),
    StoreStep(realm_verify.changes),
    StoreStep(
        firewall_defaults.changes,
        returns_while_mixed=firewall_defaults.FILES,
    ),
    StoreStep(firewall_defaults.last_changes, returns_in=(DEFAULTS_FILE,), after_last_node=True),
    StoreStep(zone_peers.changes, returns_in=(zone_peers.FILE,)),
    StoreStep(api_quirks.changes, returns_in=(api_quirks.FILE,), after_last_node=True),
    StoreStep(patient_timing.changes, returns_in=(patient_timing.FILE,), after_last_node=True),
)
