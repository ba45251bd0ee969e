"""Tests the rules of /etc/pve with real programs: quorum, limits, permissions and typical admin tasks."""

from __future__ import annotations

import errno
import grp
import json
import os
import sys
from pathlib import Path

import pytest
import store_face
from store_face import MountedStore

from kvorum.store import Delete, MakeDirectory, Write, tree

pytestmark = pytest.mark.skipif(bool(store_face.unavailable()), reason=store_face.unavailable() or "-")


# Without quorum nothing changes


CHANGES = {
    "open for writing": "os.open('f', os.O_WRONLY)",
    "open for reading and writing": "os.open('f', os.O_RDWR)",
    "open with O_TRUNC": "os.open('f', os.O_WRONLY | os.O_TRUNC)",
    "open for appending": "os.open('f', os.O_WRONLY | os.O_APPEND)",
    "create": "os.open('new', os.O_WRONLY | os.O_CREAT, 0o640)",
    "create exclusively": "os.open('new', os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o640)",
    "write on an open handle": "os.write(held, b'x')",
    "truncate on an open handle": "os.ftruncate(held, 0)",
    "set times on an open handle": "os.utime(held, (1, 1))",
    "set the mode on an open handle": "os.fchmod(held, 0o640)",
    "set the owner on an open handle": "os.fchown(held, 0, group)",
    "truncate": "os.truncate('f', 1)",
    "set the time of change": "os.utime('f', ns=(1, 1))",
    "set times to now": "os.utime('f')",
    "set the times of a directory": "os.utime('nodes')",
    "renew a lock": "os.utime('priv/lock/held')",
    "ask to break a lock": "os.utime('priv/lock/held', (0, 0))",
    "chmod": "os.chmod('f', 0o600)",
    "chmod to what it is": "os.chmod('f', 0o640)",
    "chmod of a directory": "os.chmod('nodes', 0o700)",
    "chown": "os.chown('f', 1, 1)",
    "chown to whom it belongs": "os.chown('f', 0, group)",
    "link": "os.link('f', 'new')",
    "symlink": "os.symlink('f', 'new')",
    "mknod": "os.mknod('new', 0o640 | stat.S_IFREG)",
    "mkfifo": "os.mkfifo('new')",
    "mkdir": "os.mkdir('new')",
    "take a lock": "os.mkdir('priv/lock/new')",
    "rmdir": "os.rmdir('empty')",
    "release a lock": "os.rmdir('priv/lock/held')",
    "unlink": "os.unlink('f')",
    "rename": "os.rename('f', 'new')",
    "rename over another": "os.rename('f', 'g')",
    "rename a directory": "os.rename('empty', 'new')",
    "rename a guest's configuration": "os.rename('qemu-server/100.conf', 'nodes/n2/qemu-server/100.conf')",
}

TRY_CHANGES = """
import errno, json, os, stat, sys
group, changes = int(sys.argv[1]), json.loads(sys.argv[2])
held = os.open("f", os.O_RDWR)
print("holding", flush=True)
sys.stdin.readline()
results = {}
for name, change in changes.items():
    try:
        exec(change)
        results[name] = "done"
    except OSError as error:
        results[name] = errno.errorcode[error.errno]
print(json.dumps(results), flush=True)
sys.stdin.readline()
"""


async def test_every_changing_call_answers_erofs_without_quorum_and_works_with_it_again(
    mounted: MountedStore,
) -> None:
    await mounted.sh(
        "echo f > f; echo g > g; mkdir empty priv/lock/held nodes/n2 nodes/n2/qemu-server; "
        "echo name: a > qemu-server/100.conf",
        check=True,
    )
    group = str(grp.getgrnam("www-data").gr_gid)
    async with mounted.running([sys.executable, "-c", TRY_CHANGES, group, json.dumps(CHANGES)]) as process:
        assert await process.read_line() == "holding"
        before = mounted.driver.root
        mounted.lose_quorum()
        process.send_line("go")
        assert json.loads(await process.read_line()) == dict.fromkeys(CHANGES, "EROFS")
        result = await mounted.sh("stat -c %a f nodes priv priv/lock local; cat f; ls qemu-server/")
        assert result.stdout == "440\n555\n500\n500\n555\nf\n100.conf\n", "reads work; no write bits"
        assert mounted.driver.root == before
        await mounted.regain_quorum()
        process.send_line("end")
    await mounted.sh("echo x > f; stat -c %a f nodes priv", check=True)


async def test_data_written_before_quorum_is_lost_fails_at_fsync_and_close(mounted: MountedStore) -> None:
    await mounted.sh("echo old > f", check=True)
    script = (
        "import os, sys\nf = os.open('f', os.O_WRONLY)\nos.write(f, b'new')\nprint('holding', flush=True)\n"
        "sys.stdin.readline()\n"
        "for call in (os.fsync, os.close):\n"
        "    try:\n        call(f)\n        print('done', flush=True)\n"
        "    except OSError as error:\n        print(error.strerror, flush=True)\n"
    )
    async with mounted.running([sys.executable, "-c", script]) as process:
        assert await process.read_line() == "holding"
        mounted.lose_quorum()
        process.send_line("go")
        assert await process.read_line() == "Read-only file system"
        assert await process.read_line() == "Read-only file system"
    assert (await mounted.sh("cat f", check=True)).stdout == "old\n"
    await mounted.regain_quorum()
    assert (await mounted.sh("cat f", check=True)).stdout == "old\n"


STEPS = """
import os, sys
for line in sys.stdin:
    try:
        exec(line)
        print('done', flush=True)
    except OSError as error:
        print(error.strerror, flush=True)
"""
"""A program that runs each line of its input as Python, and prints the result."""


async def step(process: store_face.Program, line: str) -> str:
    process.send_line(line)
    return await process.read_line()


@pytest.mark.parametrize("name", ["f", "new"])
@pytest.mark.parametrize("accepted", [b"", b"ne"])
@pytest.mark.parametrize("next_call", ["os.close(f)", "os.fsync(f)", "os.write(f, b'rest')"])
async def test_a_write_refused_for_lack_of_quorum_never_leaves_an_empty_or_partial_file(
    mounted: MountedStore, name: str, accepted: bytes, next_call: str
) -> None:
    await mounted.sh("echo old > f", check=True)
    async with mounted.record_versions() as versions:
        async with mounted.running([sys.executable, "-c", STEPS]) as process:
            opening = f"f = os.open({name!r}, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o640)"
            assert await step(process, f"{opening}; os.write(f, {accepted!r})") == "done"
            mounted.lose_quorum()
            assert await step(process, "os.write(f, b'w')") == "Read-only file system"
            await mounted.regain_quorum()
            assert await step(process, next_call) == "Read-only file system"
        await mounted.sh(
            "echo x > later", check=True
        )  # the kernel releases a file after close(2) has returned
    assert versions == [("later", "x\n")]
    assert (await mounted.sh("cat f; test -e new || echo none", check=True)).stdout == "old\nnone\n"


async def test_a_file_without_unsaved_changes_takes_writes_again_when_quorum_is_back(
    mounted: MountedStore,
) -> None:
    await mounted.sh("echo old > f", check=True)
    async with mounted.running([sys.executable, "-c", STEPS]) as process:
        assert await step(process, "f = os.open('f', os.O_WRONLY | os.O_APPEND)") == "done"
        mounted.lose_quorum()
        assert await step(process, "os.write(f, b'lost')") == "Read-only file system"
        await mounted.regain_quorum()
        assert await step(process, "os.write(f, b'more'); os.close(f)") == "done"
    assert (await mounted.sh("cat f", check=True)).stdout == "old\nmore"


@pytest.mark.parametrize("flags", ["os.O_RDWR", "os.O_WRONLY", "os.O_WRONLY | os.O_TRUNC"])
async def test_changes_that_were_not_saved_are_not_read_from_the_kernels_cache(
    mounted: MountedStore, flags: str
) -> None:
    await mounted.sh("echo old > f; cat f", check=True)
    await mounted.sh("cat f", check=True)
    async with mounted.running([sys.executable, "-c", STEPS]) as process:
        assert await step(process, f"f = os.open('f', {flags}); os.write(f, b'new\\n')") == "done"
        mounted.lose_quorum()
        assert await step(process, "os.close(f)") == "Read-only file system"
    await mounted.regain_quorum()
    await mounted.sh("echo x > later", check=True)  # a change waits for the kernel's earlier notifications
    assert (await mounted.sh("cat f", check=True)).stdout == "old\n"


# Limits


async def test_a_file_keeps_its_content_if_its_replacement_is_too_large(mounted: MountedStore) -> None:
    await mounted.sh("echo old > f", check=True)
    result = await mounted.sh(f"head -c {tree.MAX_FILE_BYTES + 1} /dev/zero > f")
    assert "File too large" in result.stderr
    await mounted.sh("echo x > later", check=True)  # the kernel releases a file after close(2) has returned
    assert (await mounted.sh("head -c 9 f", check=True)).stdout == "old\n"


async def test_a_file_holds_a_mebibyte_and_not_a_byte_more(mounted: MountedStore) -> None:
    await mounted.sh(f"head -c {tree.MAX_FILE_BYTES} /dev/zero > f", check=True)
    for script in (
        f"head -c {tree.MAX_FILE_BYTES + 1} /dev/zero > g",
        "echo x >> f",
        f"truncate -s {tree.MAX_FILE_BYTES + 1} g",
        f"truncate -s {tree.MAX_FILE_BYTES + 1} f",
    ):
        assert "File too large" in (await mounted.sh(script)).stderr, script
    await mounted.client.transact([])  # the client receives all earlier changes before this answer
    file = mounted.client.read("f")
    assert file is not None and len(file.data) == tree.MAX_FILE_BYTES, "the old content is intact"


async def test_a_full_store_refuses_growth_but_lets_files_shrink(
    mounted: MountedStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    await mounted.client.write("f", bytes(1000))
    full = mounted.driver.tree.total_bytes
    for module in ("tree", "fuse.refusals", "fuse.filesystem"):
        monkeypatch.setattr(f"kvorum.store.{module}.MAX_TOTAL_BYTES", full)
    for script in ("echo x > new", "echo x >> f", "truncate -s 1001 f"):
        assert "No space left on device" in (await mounted.sh(script)).stderr, script
    result = await mounted.sh(
        "head -c 1000 /dev/urandom > f; stat -c %s f; df --output=iavail . >/dev/null", check=True
    )
    assert result.stdout == "1000\n", "a replacement of the same size needs no room"
    await mounted.sh("echo less > f; echo x > now-there-is-room", check=True)


async def test_a_full_store_refuses_new_entries(
    mounted: MountedStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    await mounted.client.write("f", b"x")
    for module in ("tree", "fuse.refusals", "fuse.filesystem"):
        monkeypatch.setattr(f"kvorum.store.{module}.MAX_ENTRIES", mounted.driver.tree.entries)
    for script in ("echo x > new", "mkdir new", "touch new"):
        assert "No space left on device" in (await mounted.sh(script)).stderr, script
    await mounted.sh("echo y > f; mv f g; rm g; mkdir d", check=True)


# Guest ids are unique in the cluster


@pytest.mark.parametrize(
    ("script", "allowed"),
    [
        ("echo x > nodes/n2/qemu-server/100.conf", False),
        ("echo x > nodes/n2/lxc/100.conf", False),
        ("echo x > lxc/100.conf", False),
        ("echo x > spare; mv spare nodes/n2/lxc/100.conf", False),
        ("echo x > qemu-server/101.conf; mv qemu-server/101.conf qemu-server/100.conf", True),
        ("cd nodes/n2/qemu-server; echo x > 101.conf; mv 101.conf 100.conf", False),
        ("cp qemu-server/100.conf nodes/n2/qemu-server/", False),
        ("mv qemu-server/100.conf nodes/n2/qemu-server/", True),
        ("mv qemu-server/100.conf lxc/", True),
        ("cp qemu-server/100.conf nodes/n2/qemu-server/100.conf.bak", True),
        ("echo y > qemu-server/100.conf", True),
        ("rm qemu-server/100.conf; echo x > nodes/n2/lxc/100.conf", True),
    ],
)  # fmt: skip
async def test_a_guests_id_exists_once_in_the_cluster(
    mounted: MountedStore, script: str, allowed: bool
) -> None:
    await mounted.sh(
        "mkdir -p nodes/n2/qemu-server nodes/n2/lxc; echo name: a > qemu-server/100.conf", check=True
    )
    result = await mounted.sh(script)
    assert ("File exists" not in result.stderr) is allowed, result
    assert len([path for path in mounted.driver.tree.guests().values() if "/100.conf" in path]) == 1


async def test_only_one_of_two_editors_creates_the_same_guest(mounted: MountedStore) -> None:
    """Open two new files for the same guest id before either is committed. The second write must fail."""
    await mounted.sh("mkdir -p nodes/n2/qemu-server", check=True)
    result = await mounted.sh(
        "exec 3>qemu-server/100.conf 4>nodes/n2/qemu-server/100.conf; echo 1 >&3; echo 2 >&4; echo $?"
    )
    assert "File exists" in result.stderr and result.stdout == "1\n", result
    assert mounted.driver.tree.guests() == {"100": "nodes/n1/qemu-server/100.conf"}


# Typical admin tasks


async def test_guests_are_moved_out_and_in_again_by_plain_mv(mounted: MountedStore, tmp_path: Path) -> None:
    home = tmp_path / "home"
    home.mkdir()
    await mounted.sh("for id in 100 101 102; do echo name: g$id > qemu-server/$id.conf; done", check=True)
    await mounted.sh(f"mv nodes/n1/qemu-server/* {home}/", check=True)
    assert mounted.driver.tree.guests() == {}
    assert sorted(path.name for path in home.iterdir()) == ["100.conf", "101.conf", "102.conf"]
    async with mounted.record_versions() as versions:
        await mounted.sh(f"mv {home}/* /{mounted.mount_point}/nodes/n1/qemu-server/", check=True)
    assert sorted(mounted.driver.tree.guests()) == ["100", "101", "102"]
    assert [content for _, content in versions if content] == ["name: g100\n", "name: g101\n", "name: g102\n"]
    assert not list(home.iterdir())


async def test_moving_in_a_guest_with_a_used_id_fails_and_keeps_the_source(
    mounted: MountedStore, tmp_path: Path
) -> None:
    (tmp_path / "100.conf").write_text("name: other\n")
    await mounted.sh(
        "mkdir -p nodes/n2/qemu-server; echo name: a > nodes/n2/qemu-server/100.conf", check=True
    )
    result = await mounted.sh(f"mv {tmp_path}/100.conf qemu-server/")
    assert "File exists" in result.stderr and result.returncode == 1
    assert (tmp_path / "100.conf").read_text() == "name: other\n"


async def test_a_moved_file_keeps_its_modification_time(mounted: MountedStore) -> None:
    await mounted.sh("mkdir a b; echo x > a/f; touch -d @1000000000 a/f", check=True)
    async with mounted.record_versions() as versions:
        await mounted.sh("mv a/f b/g", check=True)
    assert sorted(versions, key=str) == [("a/f", None), ("b/g", "x\n")]
    assert (await mounted.sh("stat -c %Y b/g; cat b/g; ls a", check=True)).stdout == "1000000000\nx\n"
    assert "Directory not empty" in (await mounted.sh("mv b a/")).stderr
    await mounted.sh("mkdir c; mv c a/; rmdir a/c a", check=True)


async def test_tar_saves_and_restores_everything(mounted: MountedStore, tmp_path: Path) -> None:
    await mounted.sh(
        "echo s > storage.cfg; echo k > priv/key; echo name: a > qemu-server/100.conf", check=True
    )
    before = {file.path: (file.data, file.mtime) for file in mounted.driver.tree.files()}
    archive = tmp_path / "pve.tar"
    await mounted.sh(
        f"tar cf {archive} *.cfg nodes priv; rm -r storage.cfg nodes/n1/qemu-server priv/key", check=True
    )
    await mounted.sh(f"tar xf {archive}", check=True)
    after = {file.path: (file.data, int(file.mtime)) for file in mounted.driver.tree.files()}
    assert after == {path: (data, int(mtime)) for path, (data, mtime) in before.items()}


# Permissions


async def test_www_data_reads_everything_but_priv_and_changes_nothing(mounted: MountedStore) -> None:
    await mounted.sh(
        "mkdir -p nodes/n2/priv; echo p > f; "
        "for d in priv nodes/n1/priv nodes/n2/priv; do echo s > $d/f; done",
        check=True,
    )
    www = "setpriv --reuid=33 --regid=33 --clear-groups"
    await mounted.sh(f"{www} cat f .members .vmlist .version .clusterlog .rrd >/dev/null", check=True)
    for path in ("priv/f", "nodes/n1/priv/f", "nodes/n2/priv/f"):
        assert "Permission denied" in (await mounted.sh(f"{www} cat {path}")).stderr
    for change in ("ls priv", "touch f", "rm f", "mkdir d", "mv f g", "bash -c 'echo x > f'"):
        assert "Permission denied" in (await mounted.sh(f"{www} {change}")).stderr, change
    other = "setpriv --reuid=65534 --regid=65534 --clear-groups"
    assert "Permission denied" in (await mounted.sh(f"{other} cat f")).stderr
    result = await mounted.sh(
        "stat -c '%a %U:%G' f priv priv/f nodes/n1/priv nodes .members .debug local", check=True
    )
    assert result.stdout.split("\n")[:-1] == [
        "640 root:www-data", "700 root:www-data", "600 root:www-data", "700 root:www-data",
        "755 root:www-data", "440 root:www-data", "640 root:www-data", "777 root:www-data",
    ]  # fmt: skip


# Virtual files and locks


async def test_virtual_files_and_links_can_neither_be_changed_nor_replaced(mounted: MountedStore) -> None:
    await mounted.sh("echo x > f", check=True)
    before = mounted.driver.root
    for change in (
        "echo x > .members", "truncate -s 0 .members", "rm .vmlist", "mv f .version", "mv .version f",
        "rm local", "mv f -T local", "mv -T local g", "mkdir .rrd", "rmdir qemu-server",
        f"{sys.executable} -c \"import os; os.truncate('.clusterlog', 0)\"", "echo 2 > .debug",
    ):  # fmt: skip
        assert (await mounted.sh(change)).returncode != 0, change
    assert mounted.driver.root == before
    assert (await mounted.sh("readlink local qemu-server lxc", check=True)).stdout.split() == [
        "nodes/n1", "nodes/n1/qemu-server", "nodes/n1/lxc",
    ]  # fmt: skip
    await mounted.sh("echo 1 > .debug; grep -qx 1 .debug; echo 0 > .debug; grep -qx 0 .debug", check=True)


async def test_virtual_files_show_the_current_state(mounted: MountedStore) -> None:
    await mounted.sh("echo name: a > qemu-server/100.conf; echo s > storage.cfg", check=True)
    guests = json.loads((await mounted.sh("cat .vmlist", check=True)).stdout)
    assert {vmid: (guest["node"], guest["type"]) for vmid, guest in guests["ids"].items()} == {
        "100": ("n1", "qemu")
    }
    before = json.loads((await mounted.sh("cat .version", check=True)).stdout)
    await mounted.sh("echo t > storage.cfg; mv qemu-server/100.conf lxc/", check=True)
    after = json.loads((await mounted.sh("cat .version", check=True)).stdout)
    assert {key for key in after if before[key] != after[key]} == {"storage.cfg", "vmlist"}
    guests = json.loads((await mounted.sh("cat .vmlist", check=True)).stdout)
    assert guests["ids"]["100"]["type"] == "lxc"
    members = json.loads((await mounted.sh("cat .members", check=True)).stdout)
    assert members == {"nodename": "n1", "version": 1}


async def test_a_lock_is_taken_once_and_broken_only_when_it_was_not_renewed(mounted: MountedStore) -> None:
    await mounted.sh("mkdir priv/lock/file-user_cfg; touch priv/lock/file-user_cfg", check=True)
    assert "File exists" in (await mounted.sh("mkdir priv/lock/file-user_cfg")).stderr
    assert "Permission denied" in (await mounted.sh("touch -d @0 priv/lock/file-user_cfg")).stderr
    assert "Permission denied" in (await mounted.sh("mv priv/lock/file-user_cfg priv/lock/other")).stderr
    loop, real = mounted.driver._loop, mounted.driver._loop.time
    loop.time = lambda: real() + 121  # type: ignore[method-assign]  # the lock has now expired
    try:
        await mounted.sh("touch -d @0 priv/lock/file-user_cfg; mkdir priv/lock/file-user_cfg", check=True)
        assert "Permission denied" in (await mounted.sh("touch -d @0 priv/lock/file-user_cfg")).stderr
    finally:
        loop.time = real  # type: ignore[method-assign]


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("chmod 600 f", errno.EPERM),
        ("chown www-data f", errno.EPERM),
        ("chgrp root f", errno.EPERM),
        ("ln f g", errno.EPERM),
        ("ln -s f g", errno.EPERM),
        ("mkfifo g", errno.EPERM),
        ("mkdir -p d/e; mv -T d x", errno.ENOTEMPTY),
        ("mkdir -p d/e; rmdir d", errno.ENOTEMPTY),
        ("mkdir d; rm d", errno.EISDIR),
        ("rmdir f", errno.ENOTDIR),
        ("mkdir d; mv -T f d", errno.EISDIR),
        ("echo x > nowhere/f", errno.ENOENT),
        ("echo x > $'\\xff'", errno.EINVAL),
        ("echo x > " + "n" * 256, errno.ENAMETOOLONG),
    ],
)
async def test_a_forbidden_operation_fails_with_its_errno_and_changes_nothing_else(
    mounted: MountedStore, script: str, error: int
) -> None:
    await mounted.sh("echo x > f", check=True)
    result = await mounted.sh(script)
    message = {errno.EISDIR: "directory", errno.ENOTDIR: "ot a directory"}.get(error, os.strerror(error))
    assert message in result.stderr, result
    await mounted.client.transact([])  # the client receives all earlier changes before this answer
    file = mounted.client.read("f")
    assert file is not None and file.text == "x\n"


async def test_a_change_from_elsewhere_is_seen_at_once_though_the_kernel_caches(
    mounted: MountedStore,
) -> None:
    for number in range(20):
        await mounted.client.transact([Write("f", f"{number}\n".encode()), Write(f"d/{number}", b"")])
        result = await mounted.sh(
            f"cat f; stat -c %s f; ls d | wc -l; test ! -e e{number}; ls d >/dev/null", check=True
        )
        assert result.stdout.split() == [str(number), str(len(f"{number}\n")), str(number + 1)]
        await mounted.client.transact([MakeDirectory(f"e{number}")])
        await mounted.sh(f"test -d e{number}", check=True)
        await mounted.client.transact([Delete(f"e{number}")])
        await mounted.sh(f"test ! -e e{number}", check=True)
