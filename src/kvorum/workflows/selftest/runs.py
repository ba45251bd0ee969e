"""Reads and changes the records of self-tests. A record is written before the first VM is created."""

from __future__ import annotations

from collections.abc import Callable

import msgspec

from kvorum.api.declaration import ROOT
from kvorum.core import lenient
from kvorum.notifications import selftest_ids
from kvorum.store import Edit, Store, edit_files

VM_NAME = "selftest"


class Searched(msgspec.Struct, frozen=True):
    """The storages of a node that had nothing with the test VMs' ids when the self-test began."""

    node: str
    names: tuple[str, ...]


class Run(msgspec.Struct, frozen=True):
    """A self-test that runs, or after which a node has yet to clean up."""

    node: str
    """The node of the task."""
    storages: tuple[Searched, ...]
    has_ended: bool = False

    @property
    def nodes(self) -> list[str]:
        """The nodes that take part, and have not cleaned up."""
        return [each.node for each in self.storages]

    def without(self, node: str) -> Run:
        """Returns the record after a node has cleaned up."""
        return Run(self.node, tuple(each for each in self.storages if each.node != node), self.has_ended)


def path_of(vmids: range) -> str:
    """Returns the path of the record of the self-test with these VMs."""
    return f"{selftest_ids.FOLDER}/{vmids[0]}-{vmids[-1]}.json"


def rule_of(vmid: int) -> str:
    """Returns the name of the HA rule that ties a test VM to its node."""
    return f"selftest-{vmid}"


def read_all(store: Store) -> dict[range, Run]:
    """Returns the readable records, by the ids of their VMs."""
    files = {vmids: store.read(path) for path, vmids in selftest_ids.by_path(store).items()}
    return {ids: run for ids, file in files.items() if file and (run := lenient.from_json(file.data, Run))}


def running_on(store: Store) -> str:
    """Returns the node on which a self-test's task runs, or ""."""
    return next((run.node for run in read_all(store).values() if not run.has_ended), "")


async def change(store: Store, vmids: range, changed: Callable[[Run], Run]) -> None:
    """Change a record if it exists. It is deleted when no node of the cluster has to clean up any more."""

    def apply(edit: Edit) -> None:
        if (before := lenient.from_json(edit.text(path_of(vmids)), Run)) is None:
            return
        run = changed(before)
        if {store.node, *store.membership.nodes}.isdisjoint(run.nodes):
            edit.delete(path_of(vmids))
        elif run != before:
            edit.write(path_of(vmids), msgspec.json.encode(run))

    await edit_files(store, apply, who=ROOT)
