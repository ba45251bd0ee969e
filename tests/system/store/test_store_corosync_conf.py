"""Tests that a hand-edited corosync.conf in /etc/pve is either refused at close or distributed."""

from __future__ import annotations

import errno
import os
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyfuse3
import pytest
from msgspec.structs import replace

from kvorum.core.paths import Paths
from kvorum.store import Member, Membership, Write
from kvorum.store.corosync import Configuration, ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster
from kvorum.store.daemon import running_store
from kvorum.store.fuse.corosync_conf import REFUSED, RUNNING_VERSION_KEY
from kvorum.store.fuse.filesystem import Filesystem
from kvorum.store.group.membership import MembershipSource
from kvorum.store.protocol.events import Published
from kvorum.store.replica_driver import ReplicaDriver

CTX: Any = SimpleNamespace(uid=0, gid=0, pid=os.getpid())
ROOT: Any = pyfuse3.ROOT_INODE
INITIAL = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"})).with_node(
    ConfiguredNode("n2", 2, 1, {0: "10.0.0.2"})
)
NEW = INITIAL.with_votes("n1", 2).bumped()


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[ReplicaDriver]:
    async with running_store(Paths.under(tmp_path), node="n1", fuse=False, corosync=False) as driver:
        await driver.transact([], (), "", 5)
        yield driver


@pytest.fixture
async def fs(
    host: ReplicaDriver, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Filesystem]:
    """The file system of node n1, in a cluster of two online nodes that run ``INITIAL``."""
    for name in ("invalidate_inode", "invalidate_entry"):
        monkeypatch.setattr(pyfuse3, name, lambda *_: None)
    running = tmp_path / "corosync.conf"
    running.write_text(INITIAL.text)
    membership = MembershipSource(running, "n1")
    members = (Member("n1", 1, "10.0.0.1", True), Member("n2", 2, "10.0.0.2", True))
    membership.current = Membership("home", members, True, 1, config_version=1)
    filesystem = Filesystem(host, membership)
    monkeypatch.setattr(host.values, "current", lambda: published)
    published = {(node, RUNNING_VERSION_KEY): (b"1", 30.0) for node in ("n1", "n2")}
    monkeypatch.setattr(
        host, "publish", lambda key, value, ttl: published.update({("n1", key): (value, ttl)})
    )
    await written(filesystem, b"corosync.conf", INITIAL.text)
    yield filesystem
    filesystem.close()


async def written(fs: Filesystem, name: bytes, text: str) -> None:
    """Writes a file as an editor does. A refusal is raised at the close."""
    if fs._tree.read(name.decode()) is None:
        info, _ = await fs.create(ROOT, name, 0o640, os.O_RDWR, CTX)  # type: ignore[arg-type]
    else:
        inode = (await fs.lookup(ROOT, name, CTX)).st_ino  # type: ignore[arg-type]
        info = await fs.open(inode, os.O_WRONLY | os.O_TRUNC, CTX)  # type: ignore[arg-type]
    try:
        await fs.write(info.fh, 0, text.encode())
        await fs.flush(info.fh)
    finally:
        await fs.release(info.fh)


def stored(host: ReplicaDriver) -> str | None:
    file = host.tree.read("corosync.conf")
    return file.text if file else None


async def test_a_good_edit_is_taken_and_a_copy_is_nobodys_business(
    fs: Filesystem, host: ReplicaDriver
) -> None:
    await written(fs, b"corosync.conf.bak", "whatever")
    await written(fs, b"corosync.conf", NEW.text)
    assert stored(host) == NEW.text


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (NEW.text.replace("nodelist {", "nodelist"), "line 5"),
        (INITIAL.with_votes("n1", 2).text, "increase it with each change"),
        ("", "has no section 'totem'"),
        (NEW.without_node("n2").text, "missing in the new file"),
    ],
)
async def test_a_bad_edit_is_refused_at_its_close_with_the_reason(
    fs: Filesystem, host: ReplicaDriver, text: str, message: str
) -> None:
    with pytest.raises(pyfuse3.FUSEError) as refused:
        await written(fs, b"corosync.conf", text)
    assert refused.value.errno == errno.EINVAL
    assert stored(host) == INITIAL.text
    assert message in host.values.current()["n1", REFUSED][0].decode()
    assert message in fs._virtual.content(".members").decode()
    await written(fs, b"corosync.conf", NEW.text)
    assert host.values.current()["n1", REFUSED][0] == b""
    assert b"refused" not in fs._virtual.content(".members")


async def test_an_editor_that_moves_files_into_place_is_judged_alike(
    fs: Filesystem, host: ReplicaDriver
) -> None:
    await written(fs, b"corosync.conf.new", INITIAL.with_votes("n1", 2).text)
    with pytest.raises(pyfuse3.FUSEError) as refused:
        await fs.rename(ROOT, b"corosync.conf.new", ROOT, b"corosync.conf", 0, CTX)  # type: ignore[arg-type]
    assert refused.value.errno == errno.EINVAL and stored(host) == INITIAL.text
    await written(fs, b"corosync.conf.new", NEW.text)
    await fs.rename(ROOT, b"corosync.conf.new", ROOT, b"corosync.conf", 0, CTX)  # type: ignore[arg-type]
    assert stored(host) == NEW.text


async def test_an_editor_that_moved_the_old_one_away_is_judged_by_what_runs(
    fs: Filesystem, host: ReplicaDriver
) -> None:
    """To save a file, vim renames it to a backup name and writes a new file.

    If the write fails, vim restores the backup by renaming it.
    """
    await fs.rename(ROOT, b"corosync.conf", ROOT, b"corosync.conf~", 0, CTX)  # type: ignore[arg-type]
    with pytest.raises(pyfuse3.FUSEError):
        await written(fs, b"corosync.conf", INITIAL.with_votes("n1", 2).text)
    await fs.rename(ROOT, b"corosync.conf~", ROOT, b"corosync.conf", 0, CTX)  # type: ignore[arg-type]
    assert stored(host) == INITIAL.text


async def test_a_node_that_does_not_follow_yet_is_waited_for(fs: Filesystem, host: ReplicaDriver) -> None:
    await written(fs, b"corosync.conf", NEW.text)
    next_version = Configuration.read(NEW.text).with_votes("n1", 3).bumped()
    with pytest.raises(pyfuse3.FUSEError):
        await written(fs, b"corosync.conf", next_version.text)
    assert "did not confirm that it runs version 2" in host.values.current()["n1", REFUSED][0].decode()


async def test_the_votes_of_offline_nodes_are_not_counted_on(fs: Filesystem, host: ReplicaDriver) -> None:
    now = fs._membership.current
    gone = (now.members[0], replace(now.members[1], online=False))
    fs._membership.current = replace(now, members=gone)
    with pytest.raises(pyfuse3.FUSEError):
        await written(fs, b"corosync.conf", INITIAL.with_votes("n2", 2).bumped().text)
    assert "would have 1 of the 2 votes needed" in host.values.current()["n1", REFUSED][0].decode()


async def test_a_refusal_is_cleared_when_any_newer_version_runs(fs: Filesystem, host: ReplicaDriver) -> None:
    """The report of a refused edit must be cleared as soon as Corosync runs a newer corosync.conf.

    The newer version may come from ``pvecm`` or from another node, which both bypass this file system.
    """

    def publish(node: str, key: str, value: bytes) -> None:
        host.publish(key, value, 30.0)
        host._notify_listeners(Published(node, key, value, 30.0))

    with pytest.raises(pyfuse3.FUSEError):
        await written(fs, b"corosync.conf", INITIAL.with_votes("n1", 2).text)
    refusal = host.values.current()["n1", REFUSED][0]
    publish("n1", REFUSED, refusal)
    publish("n1", RUNNING_VERSION_KEY, b"1")
    assert host.values.current()["n1", REFUSED][0] == refusal, "the same version still runs"
    await host.transact([Write("corosync.conf", NEW.text.encode())], (), "pvecm", 5)
    assert host.values.current()["n1", REFUSED][0] == refusal, "the next one is not in force yet"
    publish("n1", RUNNING_VERSION_KEY, b"2")
    assert host.values.current()["n1", REFUSED][0] == b""


async def test_corosyncs_refusal_is_reported_while_the_former_text_is_in_force_again(
    fs: Filesystem, host: ReplicaDriver
) -> None:
    """Corosync refused version 2. It was replaced by version 3, which restores the text of version 1."""
    given_back = INITIAL.with_version(3).text.encode()
    await host.transact([Write("corosync.conf", given_back)], (), "pvedaemon", 5)
    host.publish(REFUSED, b"corosync refused version 2", 3600.0)
    host._notify_listeners(Published("n1", REFUSED, b"corosync refused version 2", 3600.0))
    for version in (3, 4):
        assert host.values.current()["n1", REFUSED][0] == b"corosync refused version 2"
        host._notify_listeners(Published("n1", RUNNING_VERSION_KEY, b"%d" % version, 30.0))
    assert host.values.current()["n1", REFUSED][0] == b""


@pytest.mark.parametrize("start", ["", "x"])
async def test_a_long_reason_is_cut_between_two_characters(
    fs: Filesystem, monkeypatch: pytest.MonkeyPatch, start: str
) -> None:
    monkeypatch.setattr(fs._corosync_conf, "_errors", lambda _: (start + "ä" * 3000,))
    with pytest.raises(pyfuse3.FUSEError):
        await written(fs, b"corosync.conf", NEW.text)
    assert b"refused" in fs._virtual.content(".members")
