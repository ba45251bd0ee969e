"""Sets up the checks of the guests' services and file systems."""

from __future__ import annotations

from collections.abc import Callable

from kvorum.api.wiring import Base, together
from kvorum.core.reconciler import running
from kvorum.guests.checks import file_systems, watch
from kvorum.guests.lifecycle.manager import GuestManager


def set_up(base: Base, is_test_vm: Callable[[int], bool]) -> None:
    """Watch this node's guests, except for those that only test a backup or a replica."""
    manager = base.get(GuestManager)
    guests = watch.GuestChecks(manager, is_test_vm, base.paths.run / "failed-checks.json")
    base.checks.add(watch.CHECK, base.add(watch.GuestChecks, guests).problems, on=[guests.failures.watch])
    usage = base.add(file_systems.FileSystems, file_systems.FileSystems(manager, is_test_vm))
    base.checks.add(file_systems.CHECK, usage.problems, on=[usage.changed.watch])
    base.run("guest checks", together(guests.running(), running(usage.reconciler)))
