"""Removes the QDevice, step by step."""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.cluster.qdevice.certificate import AUTHORITY_FILE, BUNDLE_FILE
from kvorum.cluster.qdevice.changer import Changer, Log
from kvorum.cluster.qdevice.device import without_device
from kvorum.cluster.qdevice.store_changes import (
    deletions,
    edit_configuration,
    transact,
    until_written,
)
from kvorum.cluster.saga import Plan, Step, carry_out
from kvorum.core.errors import Conflict, KvorumError
from kvorum.store.corosync import Configuration, judge


async def remove(changer: Changer, log: Log, *, force: bool = False) -> None:
    """Remove the QDevice. If the removal fails, undo it and raise ``SequenceFailed``."""
    changer.check_idle()
    notes = {"force": "yes" if force else ""}
    async with changer.exclusive():
        await carry_out(REMOVE, RemovalSteps(changer, notes, log), changer.journal, notes, log)


@dataclass(frozen=True, slots=True)
class RemovalSteps:
    """Removes the QDevice. The plan ``REMOVE`` calls these methods step by step.

    Once the QDevice is removed from corosync.conf, the removal can't fail any more. If a node does not
    answer, that node completes its part of the removal when it is back.
    """

    changer: Changer
    notes: dict[str, str]
    log: Log

    async def remove_from_config(self) -> None:
        def remove_device(old: Configuration) -> Configuration:
            new = without_device(old)
            online_ids = {node.nodeid for node in old.nodes if node.name in self.changer.online_nodes()}
            verdict = judge(old, new.text, online_ids) if new is not old else None
            if verdict and verdict.errors and not self.notes["force"]:
                raise Conflict("; ".join(verdict.errors))
            return new

        self.notes["version"] = str(await edit_configuration(self.changer.store, remove_device))

    async def await_corosync(self) -> None:
        lagging = await self.changer.vote.wait_for_version(int(self.notes["version"]))
        if lagging:
            self.log(
                f"corosync on {', '.join(lagging)} does not run the new configuration yet; "
                "it will do so later"
            )

    async def follow(self) -> None:
        try:
            await self.changer.follow()
        except KvorumError as error:
            self.log(f"{error}; the node completes this when it is back")

    async def remove_certificates(self) -> None:
        store = self.changer.store
        files = (AUTHORITY_FILE, BUNDLE_FILE)
        await until_written(store, self.log, lambda: transact(store, deletions(store, files)))


REMOVE = Plan(
    "remove",
    (
        Step("take the quorum device out of corosync.conf", RemovalSteps.remove_from_config),
        Step("wait for corosync on every node", RemovalSteps.await_corosync),
        Step("stop corosync-qdevice on every node", RemovalSteps.follow),
        Step("remove the certificates from the store", RemovalSteps.remove_certificates),
        Step("clean the nodes up", RemovalSteps.follow),
    ),
    commit="wait for corosync on every node",
)
