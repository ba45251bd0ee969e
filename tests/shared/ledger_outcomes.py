"""Checks for the ledger's walk (``ledger_walk.py``) that each step leaves the right marks. Does no I/O.

A guest that has gone back has the marks of that state. A new state has the marks of its guest. Any other step
leaves each guest's marks where they were::

    outcomes.begin()
    outcomes.expect_state(100, "before-upgrade", "whole")    # after the rollback
    findings = outcomes.findings()                           # after the next look

The walk tells disks apart by itself: a new mark belongs to the same disk as the mark that it replaces.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from typing import Literal

from ledger import Holding, Ledger
from ledger_reader import Reader, Seen, state_name

Marks = set[tuple[str, int]]
"""The key and the mark of each disk."""
Way = Literal["whole", "disks", "switch"]
"""Whether a guest gets a state with its settings, or only its disks' content, or switches to its volumes."""


class Outcomes:
    """Collects what one step must bring about."""

    def __init__(self, ledger: Ledger, reader: Reader) -> None:
        self._ledger = ledger
        self._reader = reader
        self._first_marks: dict[int, int] = {}
        """The first mark of the disk that has had each mark."""
        self._unchanged: dict[int, Marks] = {}
        self._checks: list[Callable[[], Iterator[str]]] = []
        self._left: dict[tuple[int, str], tuple[object, Marks]] = {}
        """The UUID and the marks that each guest had when its node was cut."""
        self._left_beside: dict[str, set[int]] = {}
        """The marks that each cut node had in detached disks, and in volumes that no guest has."""

    def begin(self) -> None:
        """Expect that no guest's attached disks change."""
        self._unchanged = {vmid: self.attached(vmid) for vmid in self._reader.reachable}
        self._checks = []

    def changes(self, *vmids: int) -> None:
        """Accept that the step changes these guests' disks."""
        for vmid in vmids:
            self._unchanged.pop(vmid, None)

    def note_write(self, vmid: int, key: str, mark: int) -> None:
        """Note that a disk gets a new mark."""
        former = [self._first_marks[each.mark] for each in self._disks(vmid) if each.key == key]
        self._first_marks[mark] = min(former, default=mark)

    def note_overwriting(self, vmid: int, name: str) -> None:
        """Note that another guest's state overwrites a guest. Its disks continue those with their keys."""
        present = {each.key: self._first_marks[each.mark] for each in self._disks(vmid)}
        same = {
            self._first_marks[mark]: present[key] for key, mark in self._state(vmid, name) if key in present
        }
        self._first_marks = {mark: same.get(first, first) for mark, first in self._first_marks.items()}

    def note_cut(self, node: str) -> None:
        """Note what a node's guests have. That is what it must keep if they go on elsewhere."""
        there = (each for each in self._ledger.holdings if each.node == node)
        self._left_beside[node] = {e.mark for e in there if e.kind == "volume" or e.key.startswith("unused")}
        for vmid, seen in self._reader.guests.items():
            self._left.pop((vmid, node), None)
            if seen.node == node:
                self._left[vmid, node] = _uuid(seen), self.attached(vmid)

    def attached(self, vmid: int, *, only_local: bool = False) -> Marks:
        """Returns the marks of a guest's attached disks."""
        disks = (each for each in self._disks(vmid) if each.node or not only_local)
        return {(each.key, each.mark) for each in disks if not each.key.startswith("unused")}

    def keys_of_same_disks(self, vmid: int, name: str) -> set[str]:
        """Returns the present keys of the disks that a state has too."""
        firsts = {self._first_marks[mark] for _, mark in self._state(vmid, name)}
        return {each.key for each in self._disks(vmid) if self._first_marks[each.mark] in firsts}

    def expect_state(self, vmid: int, name: str, way: Way, named: Collection[str] = ()) -> None:
        """Expect a guest to have a state's marks, except in the disks that a plan or a warning has ``named``.

        Only the whole state brings its keys along. A switch leaves out what is no local disk any more.
        """
        self.changes(vmid)
        before, wanted = self._disks(vmid), dict[int, set[str]]()
        exists = bool(self._reader.guests[vmid].node)
        for key, mark in self._state(vmid, name):
            same = [each for each in before if self._first_marks[each.mark] == self._first_marks[mark]]
            attached = [each for each in same if not each.key.startswith("unused")]
            if {key, *(each.key for each in same)} & {*named}:
                continue
            if key.startswith("unused"):
                if way == "whole":
                    wanted[mark] = set()
            elif way == "whole" or not exists:
                wanted[mark] = {key}
            elif way == "disks":
                wanted[mark] = {each.key for each in attached}
            elif any(each.node for each in attached):
                wanted[mark] = {key, *(each.key for each in attached)}

        def check() -> Iterator[str]:
            present = {(each.key, each.mark) for each in self._disks(vmid)}
            for mark, keys in sorted(wanted.items()):
                if not any(found == mark and (key in keys or not keys) for key, found in present):
                    yield f"{vmid} went back to '{name}', but lacks its mark {mark}; it has {sorted(present)}"

        self._checks.append(check)

    def expect_made(self, vmid: int, marks: Marks, what: str, is_it: Callable[[Holding], object]) -> None:
        """Expect one of the states that ``is_it`` accepts to have these marks."""

        def check() -> Iterator[str]:
            names = {each.name for each in self._ledger.holdings if each.vmid == vmid and is_it(each)}
            wanted = {mark for _, mark in marks}
            if wanted and not any(wanted <= {mark for _, mark in self._state(vmid, each)} for each in names):
                yield f"{vmid} has no new {what} with its marks {sorted(marks)}"

        self._checks.append(check)

    def findings(self) -> list[str]:
        """Returns a sentence for each outcome that is wrong."""
        found = [finding for check in self._checks for finding in check()]
        for vmid, before in self._unchanged.items():
            if vmid in self._reader.reachable and (present := self.attached(vmid)) != before:
                found.append(f"{vmid} had the marks {sorted(before)}, but has {sorted(present)}")
        self._checks, self._unchanged = [], {}
        return [*found, *self._wrong_kept_replicas()]

    def _wrong_kept_replicas(self) -> Iterator[str]:
        """What a node keeps after a failover must be what its guest had last, and pass for no other's."""
        for (vmid, node), (uuid, marks) in list(self._left.items()):
            seen = self._reader.guests[vmid]
            if vmid in self._reader.reachable and seen.node == node:
                del self._left[vmid, node]
                continue
            for entry in (each for each in seen.entries if each["kind"] == "last-state"):
                copy, name = entry["copy"], state_name(entry)
                birth = self._ledger.births.get((vmid, name))
                is_new = birth is not None and birth.step == self._ledger.steps
                if not is_new or (copy["node"], copy["origin"]) != (node, "failover"):
                    continue
                found = self._state(vmid, name)
                if found.isdisjoint(marks) and {mark for _, mark in found} <= self._left_beside[node]:
                    continue  # it has disks that the guest has lost
                self._left.pop((vmid, node), None)
                if outdated := found - marks:
                    yield f"'{name}' has the marks {sorted(outdated)}, but {vmid} left {sorted(marks)} there"
                if seen.node and uuid != _uuid(seen) and "go-back" in entry["actions"]:
                    yield f"'{name}' is offered to {vmid}, but has the disks of another guest with that id"
            there = (each for each in self._ledger.holdings if (each.vmid, each.node) == (vmid, node))
            newest = max((mark for _, mark in marks), default=0)
            if any(each.kind == "restore-point" and each.mark > newest for each in there):
                self._left.pop((vmid, node), None)  # what the node keeps later is that replica

    def _disks(self, vmid: int) -> list[Holding]:
        return [each for each in self._ledger.holdings if (each.kind, each.vmid) == ("disk", vmid)]

    def _state(self, vmid: int, name: str) -> Marks:
        holdings = (each for each in self._ledger.holdings if each.state == (vmid, name))
        return {(each.key, each.mark) for each in holdings if each.mark}


def _uuid(seen: Seen) -> object:
    return seen.config.get("smbios1")
