"""Applies one retention to the backups of a guest in all their places. Does no I/O.

The backups form two sides: the first place, and the second one. On each side, only a backup that is there
displaces older ones. So both sides keep the same backups, but a side that gets no copies loses none.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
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

    Protecting a backup keeps its twin too. A backup that has failed its test displaces no other backup, and
    neither does its untested twin, which may have the same fault.
    """
    protected = {each.moment for side in sides for each in side if each.volume.protected}
    failed = {each.moment for side in sides for each in side if each.test == "failed"}

    def is_good(backup: Held) -> bool:
        return backup.test == "ok" or backup.moment not in failed

    result = []
    for side in sides:
        counted = [each for each in side if each.moment not in protected]
        of_all, of_good = _unkept(counted, rules), _unkept(filter(is_good, counted), rules)
        result += [each for each in counted if each.moment in (of_good if is_good(each) else of_all)]
    # Only the tested backup has the result. Without it, its twin would pass for a good one.
    untested = {each.moment for side in sides for each in side if not each.test and each not in result}
    return [each for each in result if each.test != "failed" or each.moment not in untested]


def _unkept(backups: Iterable[Held], rules: Mapping[str, int]) -> set[object]:
    marked = prune.mark_backups({each.moment: each.volume for each in backups}.values(), rules)
    return {prune.parse_backup_name(each.volid) for each in marked if each.mark == "remove"}
