"""Applies one retention to the backups of a guest in all their places. Does no I/O.

The backups form two sides: the first place, and the second one. On each side, only a backup that is there
displaces older ones. So both sides keep the same backups, but a side that gets no copies loses none.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from kvorum.backup.twins.places import Place
from kvorum.storage import Volume, prune


class Held(NamedTuple):
    """A backup in one place."""

    place: Place
    volume: Volume

    @property
    def moment(self) -> object:
        """A value that is equal for twins."""
        return prune.parse_backup_name(self.volume.volid)

    @property
    def test(self) -> str:
        """The result of the last test, or ""."""
        return self.volume.verification.state if self.volume.verification else ""


def expired(sides: Sequence[Sequence[Held]], rules: Mapping[str, int]) -> list[Held]:
    """Returns the backups of one guest that the rules don't keep.

    Protecting a backup keeps its twin too. A backup that has failed its test displaces no sound backup, and
    neither does its untested twin, which may have the same fault.
    """
    protected = {each.moment for side in sides for each in side if each.volume.protected}
    failed = {each.moment for side in sides for each in side if each.test == "failed"}
    result = []
    for side in sides:
        counted = [each for each in side if each.moment not in protected]
        # A side can have a backup in several places. One that has passed its test stands for them all.
        distinct = {
            each.moment: each for each in sorted(counted, key=lambda each: each.test == "ok")
        }.values()
        doubted = {each.volume.volid for each in distinct if each.moment in failed and each.test != "ok"}
        marked = prune.mark_backups((each.volume for each in distinct), rules, doubted)
        unkept = {prune.parse_backup_name(each.volid) for each in marked if each.mark == "remove"}
        result += [each for each in counted if each.moment in unkept]
    # Only the tested backup has the result. Without it, its twin would pass for a good one.
    untested = {each.moment for side in sides for each in side if not each.test and each not in result}
    return [each for each in result if each.test != "failed" or each.moment not in untested]
