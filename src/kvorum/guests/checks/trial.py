"""Runs a guest's check in the isolated guest of a restore test.

The service may need its network, or a volume that the backup leaves out. So a failure counts only if the
check has passed in the test of an older backup, or of the same one.
"""

from __future__ import annotations

import contextlib

from msgspec.structs import replace

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.reconciler import until
from kvorum.guests.checks.course import FIRST_EVERY_S, Result
from kvorum.guests.checks.probes import Probe
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import checks
from kvorum.storage import Volume
from kvorum.storage.model import SERVICE_PASSED

FIRST_S = 60.0
"""How long a check gets that has never passed in a test."""
PROVEN_S = 300.0
"""How long the others get. It is much longer, so that a slow night fails no test."""
NOT_CHECKED = "booted; service not checked"


async def judge(manager: GuestManager, test_vmid: int, backup: Volume | None, booted: str) -> str:
    """Returns the result of a test whose guest has booted, as the clause ``booted`` says.

    Raises ``GuestError`` if the service is broken. The texts are stored beside the backup, so they quote
    neither the command nor its output.
    """
    # A command may contain a password, so it runs in no other guest's backup.
    vmid = backup.vmid if backup and not backup.earlier else None
    stored = checks.read(manager.store, vmid) if vmid else None
    if not (backup and vmid and stored and stored.check):
        return f"{NOT_CHECKED}: {booted}"
    if stored.check.port and manager.type_of(test_vmid) is GuestType.VM:
        return f"{NOT_CHECKED}, because the test has no network: {booted}"
    is_proven = 0 < stored.tested <= backup.ctime
    probe, result, began = Probe(manager, test_vmid), Result(), clock.now()

    async def passes() -> bool:
        nonlocal result
        result = await probe.run(stored.check)
        if manager.running(test_vmid) is None:
            result = Result("the guest stopped by itself")
        return not result.failure or manager.running(test_vmid) is None

    with contextlib.suppress(TimeoutError):
        await until(passes, every_s=FIRST_EVERY_S, within_s=PROVEN_S if is_proven else FIRST_S)
    if result.failure and is_proven:
        raise GuestError(
            f"the guest booted, but its service failed its check for {clock.now() - began:.0f} s: "
            f"{result.failure}"
        )
    if result.failure:
        return f"{NOT_CHECKED}, because its check has never passed in a test ({result.failure}): {booted}"
    if not is_proven:
        with contextlib.suppress(KvorumError):  # the next test notes it
            await checks.note(
                manager.store, vmid, stored.check, lambda now: replace(now, tested=backup.ctime)
            )
    return f"{SERVICE_PASSED}, and {booted}"
