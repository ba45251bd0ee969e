"""Unpacking and copying keep all that a container's files have, and reach nothing outside the container."""

from __future__ import annotations

import asyncio
import io
import os
import shutil
import stat
import struct
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from container_files import everything, make_archive, make_tree, member, needs_root
from stand_ins import Lines

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container import inside
from kvorum.guests.container.inside import Tree, Volume, archives, jail

pytestmark = needs_root
PING = struct.pack("<5I", 0x2000001, 1 << 13, 0, 0, 0)


def acl(user: int) -> bytes:
    entries = ((1, 6, -1), (2, 4, user), (4, 4, -1), (0x10, 4, -1), (0x20, 0, -1))
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)


def rich_tree(root: Path, shift: int = 0) -> Path:
    """Returns a tree with each kind of thing that an archive must keep."""
    make_tree(
        root, {"bin/ping": "p", "bin/su": "s", "data/ä b\n": "x", "data/acl": "a", "var/run": "-> /run"}
    )
    os.link(root / "bin/su", root / "bin/su2")
    os.mkfifo(root / "data/pipe")
    with (root / "data/sparse").open("wb") as file:
        file.seek(8 << 20)
        file.write(b"end")
    for path in (root, *root.rglob("*")):
        owner = shift + (33 if "data" in path.parts[-2:] else 0)
        os.lchown(path, owner, owner)
    (root / "bin/su").chmod(0o4755)
    (root / "data").chmod(0o2750)
    os.setxattr(root / "data/acl", "system.posix_acl_access", acl(shift + 4321))
    os.setxattr(root / "data/acl", "user.note", b"\0\xff")
    capability = b"\1\0\0\3" + PING[4:] + struct.pack("<I", shift) if shift else PING
    os.setxattr(root / "bin/ping", "security.capability", capability)
    return root


@pytest.fixture
def root(tmp_path: Path) -> Path:
    return make_tree(tmp_path / "root", {})


@pytest.fixture
def small(root: Path) -> Iterator[Path]:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1M", "small", root], check=True)
    yield root
    subprocess.run(["umount", root], check=True)


@pytest.mark.parametrize("program", ["cat", "zstd", "xz", "gzip", "lzop", "bzip2"])
async def test_an_archive_arrives_whole(tmp_path: Path, root: Path, program: str) -> None:
    if not shutil.which(program):
        pytest.skip(f"needs {program}")
    source = rich_tree(tmp_path / "source")
    os.chown(source / "data/pipe", 1_500_000_000, 70_000)
    options = ["--numeric-owner", "--sparse", "--acls", "--xattrs", "--xattrs-include=*", "-I", program]
    subprocess.run(["tar", "-cf", tmp_path / "a", *options, "-C", source, "."], check=True)
    await inside.unpack(Tree(Volume(root)), tmp_path / "a", log := Lines())
    assert everything(root) == everything(source)
    assert (root / "data/sparse").stat().st_blocks < 1000 and not log.warnings


async def test_a_copy_has_the_owners_that_the_container_saw(tmp_path: Path, root: Path) -> None:
    source = rich_tree(tmp_path / "source", shift=100_000)
    before = everything(source)
    await inside.copy(Tree(Volume(source, inside.SHIFTED)), Tree(Volume(root)), Lines())
    assert everything(root) == everything(rich_tree(tmp_path / "expected"))
    assert everything(source) == before


@pytest.mark.parametrize("is_privileged", [True, False])
async def test_a_privileged_containers_files_keep_everything_or_the_log_names_it(
    tmp_path: Path, root: Path, is_privileged: bool
) -> None:
    source = rich_tree(tmp_path / "source")
    os.setxattr(source / "data", "system.posix_acl_default", acl(7))
    os.setxattr(source / "data/sparse", "security.capability", PING)
    os.mknod(source / "data/whiteout", stat.S_IFCHR, 0)
    for_everybody = everything(source)
    os.mknod(source / "data/null", stat.S_IFCHR, os.makedev(1, 3))
    os.setxattr(source / "data/acl", "security.NTACL", b"\0\1")
    for name in ("data", "bin", "var/run"):
        os.setxattr(source / name, "trusted.overlay.opaque", b"y", follow_symlinks=False)
    target = Tree(Volume(root), is_privileged=is_privileged)
    await inside.copy(Tree(Volume(source), is_privileged=True), target, log := Lines())
    assert everything(root) == (everything(source) if is_privileged else for_everybody)
    for name in ("data", "data/acl", "var/run"):
        assert (root / name).lstat().st_mtime_ns == (source / name).lstat().st_mtime_ns
    lost = [] if is_privileged else ["security.NTACL", "trusted.overlay.opaque"]
    assert sorted(text.split("'")[1] for text in log.warnings) == lost


async def test_a_dropped_flag_gives_a_warning(tmp_path: Path, small: Path) -> None:
    make_tree(small, {"etc/fixed": "", "log/plain": ""})
    subprocess.run("chattr +i etc/fixed && chattr +a log", shell=True, cwd=small, check=True)
    target = Tree(Volume(make_tree(tmp_path / "copy", {})))
    await inside.copy(Tree(Volume(small), is_privileged=True), target, log := Lines())
    (warning,) = log.warnings
    assert "'/etc/fixed'" in warning and "'/log'" in warning and warning.count("'/") == 2


def test_a_backups_acls_name_no_account_of_the_node(root: Path) -> None:
    """Another node may lack the name, or give it another id."""
    make_tree(root, {"file": "x"})
    os.setxattr(root / "file", "system.posix_acl_access", acl(1))  # Debian's user "daemon"
    stream = subprocess.run(archives.packing(Tree(Volume(root)), []), capture_output=True, check=True).stdout
    assert b"user:1:r--" in stream


def test_files_are_read_in_the_order_of_their_inodes(root: Path) -> None:
    make_tree(root, {f"mail{number}": "x" for number in range(50)})
    stream = subprocess.run(archives.packing(Tree(Volume(root)), []), capture_output=True, check=True).stdout
    with tarfile.open(fileobj=io.BytesIO(stream)) as archive:
        inodes = [(root / each.name).stat().st_ino for each in archive if each.isfile()]
    assert len(inodes) == 50 and inodes == sorted(inodes)


async def test_only_the_listed_volumes_are_written(tmp_path: Path, small: Path) -> None:
    top = make_tree(tmp_path, {"real/.keep": "", "data": "-> /real"})
    volume = make_tree(tmp_path / "volume", {})
    archive = make_archive(tmp_path / "a.tar", member("./real/file", b"1"), member("./root/file", b"2"))
    await inside.unpack(Tree(Volume(top), {"/data": Volume(volume, inside.UNSHIFTED)}), archive, Lines())
    assert (volume / "file").read_bytes() == b"1" and not list(small.iterdir())


async def test_device_nodes_are_skipped(tmp_path: Path, root: Path) -> None:
    archive = make_archive(
        tmp_path / "a.tar",
        member("./dev/null", type=tarfile.CHRTYPE, devmajor=1, devminor=3),
        member("./opt/zero", type=tarfile.CHRTYPE, devmajor=1, devminor=5),
        member("./opt/same", type=tarfile.LNKTYPE, linkname="./opt/zero"),
        member("./file", b"x"),
    )
    await inside.unpack(Tree(Volume(root)), archive, log := Lines())
    assert [path.name for path in root.rglob("*") if not stat.S_ISDIR(path.lstat().st_mode)] == ["file"]
    assert "Skipped 2 device nodes" in log.text and not log.warnings


async def test_links_and_dots_reach_nothing_outside(tmp_path: Path, root: Path) -> None:
    outside = make_tree(tmp_path / "outside", {"secret": "mine"})
    outside.chmod(0o777)
    make_tree(root, {"absolute": f"-> {outside}", "relative": "-> ../outside"})
    before = everything(outside)
    archive = make_archive(
        tmp_path / "a.tar",
        *(member(f"{way}/secret", b"theirs") for way in ("../outside", "absolute", "relative", outside)),
        member("new", type=tarfile.SYMTYPE, linkname=str(outside)),
        member("new/secret", b"theirs"),
        member("hard", type=tarfile.LNKTYPE, linkname="relative/secret"),
        member("hard", b"theirs"),
    )
    with pytest.raises(GuestError, match=r"'a\.tar' can't be unpacked: .*'\.\.'"):
        await inside.unpack(Tree(Volume(root)), archive, Lines())
    assert everything(outside) == before


def test_a_program_in_the_jail_has_no_rights_on_the_host(root: Path) -> None:
    script = "id -u; ls /; cat /etc/shadow || echo hidden; /usr/sbin/chroot . true; touch mine"
    script += "; test -w /usr || echo read-only"
    done = subprocess.run(
        jail.command(Tree(Volume(root)), ["/bin/sh", "-c", script]), capture_output=True, text=True
    )
    assert set(done.stdout.split()) - {"lib64"} == {
        "0",
        "bin",
        "dev",
        "etc",
        "lib",
        "tree",
        "usr",
        "hidden",
        "read-only",
    }
    assert "Operation not permitted" in done.stderr and (root / "mine").stat().st_uid == 0


@pytest.mark.parametrize("damage", ["cut", "checksum", "text", "empty"])
async def test_a_damaged_archive_is_an_error_unless_errors_are_ignored(
    tmp_path: Path, root: Path, damage: str
) -> None:
    archive = make_archive(tmp_path / "a.tar.gz", member("./file", os.urandom(100_000)))
    data = archive.read_bytes()
    damaged = {"cut": data[:50_000], "checksum": data[:-8] + bytes(4) + data[-4:], "text": b"<html>" * 200}
    archive.write_bytes(damaged.get(damage, b""))
    with pytest.raises(GuestError, match=r"'a\.tar\.gz' can't be unpacked: \w"):
        await inside.unpack(Tree(Volume(root)), archive, Lines())
    await inside.unpack(Tree(Volume(root)), archive, log := Lines(), ignore_errors=True)
    assert "Files may be missing" in log.warnings[-1]


async def test_a_full_volume_is_always_an_error(tmp_path: Path, small: Path) -> None:
    archive = make_archive(tmp_path / "a.tar.gz", *(member(f"./{n}", bytes(1 << 20)) for n in range(4)))
    with pytest.raises(GuestError, match="No space left on device; give the container a larger volume"):
        await inside.unpack(Tree(Volume(small)), archive, Lines(), ignore_errors=True)


async def test_stopping_leaves_no_process(tmp_path: Path, root: Path) -> None:
    part = make_archive(tmp_path / "part.tar.gz", member("./same", bytes(8 << 20))).read_bytes()
    (tmp_path / "a.tar.gz").write_bytes(part * 2000)
    reported, log = asyncio.Event(), Lines()
    log.progress = lambda fraction, text="": reported.set()  # type: ignore[method-assign]
    others = set(psutil.Process().children(recursive=True))
    task = asyncio.create_task(inside.unpack(Tree(Volume(root)), tmp_path / "a.tar.gz", log))
    async with asyncio.timeout(60):
        await reported.wait()
    started = set(psutil.Process().children(recursive=True)) - others
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled() and started and not [each for each in started if each.is_running()]
