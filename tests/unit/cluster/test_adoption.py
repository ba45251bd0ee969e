"""Tests ``pvecm adopt`` on an in-memory store."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest
from driven_clock import hurry
from memory_store import MemoryStore
from msgspec.structs import replace
from stand_ins import Everything, Lines

from kvorum.api.declaration import Context, Identity, NoParameters, RootOnly, Services, declared
from kvorum.cluster.methods import adoption
from kvorum.cluster.methods.adoption import Adopt
from kvorum.cluster.votes import set_aside_files
from kvorum.cluster.votes.forced_quorum import forget_returned_nodes
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import Conflict, DeadlineExceeded, OutcomeUnknown, ParameterError
from kvorum.core.reconciler import until
from kvorum.guests.model.registry import missing_folders
from kvorum.store import Change, File, Member, Membership, rescue_marker, set_aside

N1, N2 = Member("n1", 1, "10.0.0.1", online=False), Member("n2", 2, "10.0.0.2", online=True)
REASON = "waiting for n1, last seen together at 2026-11-28 05:00:00 UTC, because they may have newer changes"
ADVICE = "; start them, or, if they are lost permanently, run: pvecm adopt"
WAITING = Membership("home", (N1, N2), False, 1, REASON + ADVICE, 1, adoptable=True)
DETAILS = (
    "The age of its settings is unknown.\nNever start n1 without a network to this node: that side can get "
    "quorum by itself, and would start the same guests from their old disks"
)


def context(membership: Membership) -> Context:
    return Context(MemoryStore("n2", membership), Services(), Identity("root@pam"), Everything())


async def test_adopt_names_the_missing_nodes_and_continues_when_confirmed() -> None:
    ctx = context(WAITING)
    assert await adoption.waiting_for(ctx, NoParameters()) == f"{REASON}.\n{DETAILS}"
    with pytest.raises(
        ParameterError, match=r"waiting for n1, last seen together .* command again with --yes"
    ):
        await adoption.adopt(ctx, Adopt())
    assert not ctx.store.membership.quorate
    work, log = await adoption.adopt(ctx, Adopt(yes=True)), Lines()
    assert (work.type, work.id) == ("clusteradopt", "")
    assert not ctx.store.membership.quorate, "not before the task runs"
    await asyncio.wait_for(work.run(log), 5)
    assert ctx.store.membership.quorate
    assert log.lines[0].endswith(REASON)
    assert log.lines[3].startswith("root@pam gave up the changes that only the missing nodes have")
    assert log.lines[4] == "the cluster continues with the configuration of n2; changes are possible again"


@pytest.mark.parametrize(
    ("membership", "message"),
    [
        (Membership("home", (N2,), True, 1), "nothing to adopt"),
        (
            Membership("home", (N1, replace(N2, online=False)), False, 1, "no quorum: Corosync is stopped"),
            "does not help here: no quorum",
        ),
    ],
)
async def test_adopt_reports_when_it_would_not_help(membership: Membership, message: str) -> None:
    with pytest.raises(Conflict, match=message):
        await adoption.waiting_for(context(membership), NoParameters())
    with pytest.raises(Conflict, match=message):
        await adoption.adopt(context(membership), Adopt(yes=True))


async def test_a_node_that_stays_read_only_fails_the_task(monkeypatch: pytest.MonkeyPatch) -> None:
    ctx = context(WAITING)
    hurry(1000)

    async def nothing(**_: bool) -> None: ...

    monkeypatch.setattr(ctx.store, "adopt", nothing)
    work = await adoption.adopt(ctx, Adopt(yes=True))
    with pytest.raises(DeadlineExceeded, match=r"still read-only after .*waiting for n1"):
        await asyncio.wait_for(work.run(Lines()), 5)


async def adopted(ctx: Context) -> list[str]:
    work, log = await adoption.adopt(ctx, Adopt(yes=True)), Lines()
    await asyncio.wait_for(work.run(log), 5)
    return log.lines


@pytest.mark.parametrize("note", ["", "note: this node never got the cluster's configuration"])
async def test_adopt_says_what_a_returning_node_will_not_do(note: str) -> None:
    ctx = context(replace(WAITING, quorate=True))
    if not note:
        await ctx.store.write("corosync.conf", "")
    ctx.store.set_membership(WAITING)
    assert [line[: len(note)] for line in (await adopted(ctx))[5:]] == ([note] if note else [])


async def test_adopt_fails_if_the_missing_node_returns_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    ctx = context(WAITING)

    async def too_late(**_: bool) -> None:
        ctx.store.set_membership(Membership("home", (replace(N1, online=True), N2), True, 2))

    monkeypatch.setattr(ctx.store, "adopt", too_late)
    with pytest.raises(Conflict, match="n1 came back while the command ran"):
        await adopted(ctx)


async def test_adopt_changes_nothing_if_the_missing_node_returns_before_the_task_begins() -> None:
    ctx = context(WAITING)
    work = await adoption.adopt(ctx, Adopt(yes=True))
    ctx.store.set_membership(replace(WAITING, members=(replace(N1, online=True), N2)))
    with pytest.raises(Conflict, match="n1 came back while the command ran, so nothing was changed"):
        await work.run(Lines())
    assert not ctx.store.membership.quorate


async def test_a_rescue_is_pending_until_the_absent_node_is_back_or_removed() -> None:
    ctx = context(WAITING)
    store = ctx.store
    assert rescue_marker.pending(store) is None
    await adopted(ctx)
    assert rescue_marker.pending(store).absent == ("n1",)

    alone = store.membership
    store.set_membership(replace(alone, members=(N2,)))
    assert rescue_marker.pending(store) is None
    store.set_membership(replace(alone, members=(replace(N1, online=True), N2)))
    async with cancelled_on_exit(asyncio.create_task(forget_returned_nodes(store))):
        await until(lambda: store.read("nodes/n1/missed-rescue") is None, every_s=0.01, within_s=5)
    store.set_membership(alone)
    assert rescue_marker.pending(store) is None, "a later absence is no rescue"


async def test_adopt_makes_forced_quorum_hold() -> None:
    ctx = context(Membership("home", (N1, N2), True, 1, forced=True))
    assert "again after a reboot" in await adoption.waiting_for(ctx, NoParameters())
    assert (await adopted(ctx))[0].startswith(
        "this node is writable only by force, because n1 doesn't answer"
    )
    assert not ctx.store.membership.forced


async def test_adopt_fails_unless_the_adoption_is_on_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    ctx = context(WAITING)

    async def unconfirmed(*_: object, **__: object) -> int:
        raise OutcomeUnknown("not confirmed")

    monkeypatch.setattr(ctx.store, "transact", unconfirmed)
    with pytest.raises(OutcomeUnknown, match="may not have reached the disks"):
        await adopted(ctx)


async def test_files_that_were_set_aside_are_a_problem_until_their_folder_is_gone(tmp_path: Path) -> None:
    database, folder = tmp_path / "config.db", tmp_path / set_aside.folder_name(0, 1)
    store = MemoryStore("n2")
    assert await set_aside_files.find_problems(store, database) == []
    paths = ("a", "priv/name-of-a-secret", "priv/b", "priv/c", "nodes/n2/qemu-server/300.conf")
    changes = [Change(2, "user.cfg", File("user.cfg", b"new", 2, 0)), *(Change(2, p, None) for p in paths)]
    old = b"scsi0: local:300/vm-300-disk-0.raw\nide2: local:iso/a.iso,media=cdrom\n"
    set_aside.save(folder, changes, [File(change.path, old, 1, 0) for change in changes])
    (problem,) = await set_aside_files.find_problems(store, database)
    assert problem.message.endswith(
        "(removed: nodes/n2/qemu-server/300.conf, a, priv/…, priv/… (+1); changed: user.cfg; added: -). "
        "The node has kept its disks (in the timelines of these guests: -; without a guest: "
        "local:300/vm-300-disk-0.raw). The cluster lacks these guests of n2: VM 300."
    )
    assert problem.values["command"] == f"cd {folder}/files && cp --parents {paths[-1]} /etc/pve"
    assert f"On n2, {folder} has" in problem.remedy
    shutil.rmtree(folder)
    assert await set_aside_files.find_problems(store, database) == []


async def test_a_disk_is_kept_if_its_guest_has_gone_back_to_another_one(tmp_path: Path) -> None:
    """The node has moved the disk while the rescuer was off, and the guest has stayed on the node."""
    database, path, store = tmp_path / "config.db", "nodes/n2/qemu-server/300.conf", MemoryStore("n2")
    own = b"scsi0: fast:vm-300-disk-0\nscsi1: local:300/vm-300-disk-1.raw\n"
    await store.transact(missing_folders(store, "n2"))
    await store.write(path, own.replace(b"fast:vm-300-disk-0", b"local:300/vm-300-disk-0.raw"))
    changes = [Change(2, path, store.read(path))]
    set_aside.save(tmp_path / set_aside.folder_name(0, 1), changes, [File(path, own, 1, 0)])
    (problem,) = await set_aside_files.find_problems(store, database)
    assert problem.values["disks"] == "fast:vm-300-disk-0"


def test_only_root_itself_may_adopt() -> None:
    methods = [m for m in declared() if m.path.startswith("/kvorum/cluster/adopt")]
    assert len(methods) == 3 and all(isinstance(m.permission, RootOnly) for m in methods)
