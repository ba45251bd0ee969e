"""Tests storages on file servers, with fakes of the programs that mount, unmount and query the server."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
from driven_clock import hurry
from file_server import FileServer
from memory_store import MemoryStore
from permits import ANYTHING
from skips import needs_qemu

from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.storage import StorageConfig, StorageError, StorageKind, Storages, mounts
from kvorum.storage.arrival import IncomingFile
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.host import programs
from kvorum.storage.host.programs import ProgramFailed, ProgramMissing, ProgramTimedOut
from kvorum.storage.kinds.network import directory as network
from kvorum.storage.kinds.network import scan
from kvorum.storage.kinds.registry import KINDS, entry_of
from kvorum.storage.mounts import Mounts
from kvorum.storage.problems import find_problems

MIB = 1 << 20
NFS = {"server": "192.0.2.10", "export": "/volume1/vms"}
CIFS = {"server": "192.0.2.11", "share": "Data", "username": "anna"}


@pytest.fixture
def server(tmp_path: Path) -> FileServer:
    return FileServer(tmp_path)


@pytest.fixture
def mount_manager(server: FileServer, tmp_path: Path) -> Mounts:
    return Mounts(tmp_path / "notes", lambda storage: f"secret of {storage}", server.table, server.run)


Open = Callable[..., StorageKind]


@pytest.fixture
def opened(mount_manager: Mounts, tmp_path: Path) -> Open:
    def open_one(type: str = "nfs", **settings: str) -> StorageKind:
        defaults = NFS if type == "nfs" else CIFS
        options = {"path": str(tmp_path / "pve/nas"), "content": "images,backup,iso", **defaults, **settings}
        entry = entry_of(type, "nas", options)
        StorageConfig(()).add(entry)
        return KINDS[type](entry, mount_manager)  # type: ignore[call-arg]

    return open_one


# Mounting


@pytest.mark.parametrize(
    ("type", "content", "in_use", "expected"),
    [
        ("nfs", "images", "hard,local_lock=none", ""),
        ("nfs", "images", "hard,local_lock=flock", ""),
        ("nfs", "images", "hard,nolock,local_lock=all", "nfs-mount-unsafe local_lock=all"),
        ("nfs", "images", "soft,local_lock=posix", "nfs-mount-unsafe local_lock=posix,soft"),
        ("nfs", "backup", "soft,local_lock=all", ""),
        ("cifs", "images", "soft,nobrl,nolease", ""),
        ("cifs", "images", "soft,nolease", "smb-mount-unsafe nobrl"),
        ("cifs", "backup", "soft", ""),
    ],
)
async def test_mount_options_that_endanger_disks_are_a_problem(
    server: FileServer, opened: Open, tmp_path: Path, type: str, content: str, in_use: str, expected: str
) -> None:
    kind, store = opened(type, content=content), MemoryStore("n1")
    text = "".join(f"\t{key} {value}\n" for key, value in kind.entry.options.items())
    await store.write("storage.cfg", f"{type}: nas\n{text}")
    storages = Storages(
        store, Paths.under(tmp_path), (), Mounts(tmp_path / "notes", lambda storage: "", table=server.table)
    )
    assert await find_problems("mounts", storages, "n1") == []
    kind.status_blocking()
    server.table.write_text(f"{server.table.read_text().rstrip()},{in_use}\n")
    problems = await find_problems("mounts", storages, "n1")
    assert " ".join(f"{problem.code} {problem.values['options']}" for problem in problems) == expected


def test_a_storage_is_mounted_once_with_its_options(server: FileServer, opened: Open) -> None:
    kind = opened(options="vers=4.2")
    for _ in range(2):
        status = kind.status_blocking()
        assert (status.total, status.used, status.avail) == (1000 * 4096, 400 * 4096, 500 * 4096)
    mount = ("mount.nfs", "192.0.2.10:/volume1/vms", kind.entry.path)
    assert [call for call in server.calls if call[0] == "mount.nfs"] == [
        (*mount, "-o", "retry=0,vers=4.2,nosuid,nodev")
    ]


def test_a_share_is_mounted_with_a_password_beside_the_command_line(server: FileServer, opened: Open) -> None:
    opened("cifs", smbversion="3.11", domain="HOME", subdir="/vms/").status_blocking()
    (mount,) = (call for call in server.calls if call[0] == "mount.cifs")
    assert mount[1] == "//192.0.2.11/Data/vms"
    assert mount[4].startswith("soft,username=anna,domain=HOME,vers=3.11,file_mode=0600,dir_mode=0700")
    assert server.passwords == ["secret of nas"] and not any("secret" in word for word in mount)


def test_a_share_without_a_user_is_mounted_as_guest(server: FileServer, opened: Open) -> None:
    opened("cifs", username="").status_blocking()
    (mount,) = (call for call in server.calls if call[0] == "mount.cifs")
    assert mount[4].startswith("soft,guest,") and not server.passwords


def test_ipv6_addresses_are_written_as_each_program_takes_them(server: FileServer, opened: Open) -> None:
    opened(server="2001:db8::1").status_blocking()
    assert server.calls[0][1] == "[2001:db8::1]:/volume1/vms"


def test_an_administrators_mount_is_used_and_never_unmounted(
    server: FileServer, opened: Open, mount_manager: Mounts
) -> None:
    kind = opened()
    Path(kind.entry.path).mkdir(parents=True)
    server.run(("mount.nfs", "nas:/volume1/vms", kind.entry.path), 1)
    kind.status_blocking()
    mount_manager.release(())
    assert server.count("mount.nfs") == 1 and server.count("umount") == 0


@pytest.mark.parametrize("failure", [ProgramFailed, ProgramMissing, ProgramTimedOut])
def test_an_administrators_mount_after_a_failed_one_is_never_unmounted(
    server: FileServer, tmp_path: Path, failure: type[StorageError]
) -> None:
    def run(command: Sequence[str], deadline_s: float, stdin: str = "", settings: object = None) -> str:
        if command[0] == "mount.nfs":
            raise failure("no")
        return server.run(command, deadline_s)

    mount_manager = Mounts(tmp_path / "notes", lambda storage: "", table=server.table, run=run)
    mount = mounts.Mount("nas", "nas", "nas:/x", tmp_path / "nas", ("nfs4",), program="mount.nfs")
    with pytest.raises(StorageError):
        mount_manager.probe(mount)
    server.run(("mount.nfs", mount.source, str(mount.path)), 1)
    mount_manager.release(())
    assert server.mounted == [str(mount.path)]


def test_a_mount_that_is_made_just_before_its_deadline_is_unmounted(
    server: FileServer, tmp_path: Path
) -> None:
    def run(command: Sequence[str], deadline_s: float, stdin: str = "", settings: object = None) -> str:
        output = server.run(command, deadline_s)
        if command[0] == "mount.nfs":
            raise ProgramTimedOut("late")
        return output

    mount_manager = Mounts(tmp_path / "notes", lambda storage: "", table=server.table, run=run)
    with pytest.raises(StorageError):
        mount_manager.probe(
            mounts.Mount("nas", "nas", "nas:/x", tmp_path / "nas", ("nfs4",), program="mount.nfs")
        )
    mount_manager.release(())
    assert server.mounted == []


def test_another_file_system_at_the_path_is_refused(server: FileServer, opened: Open) -> None:
    kind = opened("cifs")
    Path(kind.entry.path).mkdir(parents=True)
    server.run(("mount.nfs", "nas:/x", kind.entry.path), 1)
    with pytest.raises(StorageError, match="type 'nfs4' mounted; unmount it"):
        kind.status_blocking()


def test_a_storage_that_is_not_needed_any_more_is_unmounted_unless_it_is_in_use(
    server: FileServer, opened: Open, mount_manager: Mounts
) -> None:
    kind = opened(content="images")
    kind.status_blocking()
    mount_manager.release({("nas", kind.entry.path)})
    assert server.mounted == [kind.entry.path]
    server.in_use = True
    mount_manager.release(())
    assert server.mounted == [kind.entry.path]
    server.in_use = False
    mount_manager.release(())
    assert server.mounted == []


def test_new_options_are_used_as_soon_as_nothing_uses_the_old_mount(server: FileServer, opened: Open) -> None:
    opened(options="vers=3").status_blocking()
    server.in_use = True
    opened(options="vers=4.2").status_blocking()
    assert server.count("mount.nfs") == 1
    server.in_use = False
    opened(options="vers=4.2").status_blocking()
    assert server.count("mount.nfs") == 2 and len(server.mounted) == 1


def test_a_replaced_export_is_mounted_again(server: FileServer, opened: Open) -> None:
    kind = opened()
    kind.status_blocking()
    server.stale = True
    assert kind.status_blocking().total
    assert server.count("mount.nfs") == 2


def test_a_soft_mount_that_gives_up_counts_as_silent(server: FileServer, opened: Open) -> None:
    kind = opened("cifs")
    kind.status_blocking()
    server.stat_error = "Host is down"
    with pytest.raises(StorageError, match="'nas' does not answer"):
        kind.status_blocking()


# A server that does not answer


async def test_commands_fail_at_once_while_the_server_is_silent_and_go_on_after(
    server: FileServer, opened: Open
) -> None:
    kind = opened()
    await kind.activate()
    server.answers = False
    with pytest.raises(StorageError, match=r"'nas' does not answer; check the server '192.0.2.10'"):
        kind.status_blocking()
    calls_before = len(server.calls)
    volume = VolumeId("nas", "100/vm-100-disk-0.qcow2")
    for work in (
        kind.activate(),
        kind.allocate(100, MIB),
        kind.free(volume, ANYTHING),
        kind.size(volume),
        kind.snapshots(volume),
        asyncio.to_thread(kind.list_blocking),
    ):
        with pytest.raises(StorageError, match="does not answer"):
            await work
    assert len(server.calls) == calls_before, "nobody asks a server that has just not answered"
    server.answers = True
    kind.status_blocking()
    await kind.activate()


async def test_work_is_ended_when_the_server_stops_answering(
    server: FileServer, opened: Open, monkeypatch: pytest.MonkeyPatch
) -> None:
    hurry(500)
    monkeypatch.setattr(network, "UNRESPONSIVE_TIMEOUT_S", 0.05)
    kind = opened()
    assert await kind.run_with_watchdog(asyncio.sleep(0.1, "done")) == "done"
    ended = asyncio.Event()

    async def hang() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    server.answers = False
    with pytest.raises(StorageError, match="does not answer"):
        await kind.run_with_watchdog(hang())
    assert ended.is_set()


def test_a_program_that_hangs_is_killed_with_its_children(tmp_path: Path) -> None:
    with pytest.raises(ProgramTimedOut):
        programs.run(("sh", "-c", f"sleep 60 & echo $! > {tmp_path}/pid; wait"), 0.5)
    with suppress(psutil.NoSuchProcess):
        psutil.Process(int((tmp_path / "pid").read_text())).wait(10)


def test_a_failure_is_reported_with_the_line_that_has_its_cause() -> None:
    script = "echo 'mount error(13): Permission denied' >&2; echo 'Refer to the manual page' >&2; exit 32"
    with pytest.raises(ProgramFailed, match="Permission denied"):
        programs.run(("sh", "-c", script), 10)


@pytest.mark.parametrize("script", ["cat /dev/zero", "cat /dev/zero >&2"])
def test_a_program_that_writes_without_end_is_killed(script: str) -> None:
    with pytest.raises(ProgramFailed, match="has written more than 64 MiB"):
        programs.run(("sh", "-c", script), 60)


def test_a_program_may_read_all_of_a_large_input_or_none() -> None:
    text = "word " * 100_000
    assert (programs.run(("cat",), 60, text), programs.run(("true",), 60, text)) == (text, "")


def test_a_missing_program_is_named_with_its_package(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    with pytest.raises(ProgramMissing, match="apt install nfs-common"):
        programs.run(("mount.nfs",), 1)


# The process that accesses the files


@needs_qemu
async def test_files_are_accessed_in_a_process_of_their_own(server: FileServer, opened: Open) -> None:
    kind = opened()
    reserved: list[VolumeId | None] = []
    volume = await kind.allocate(100, 2 * MIB, "qcow2", on_reserve=reserved.append)
    assert reserved == [volume] and kind.path(volume).is_file()
    assert (Path(kind.entry.path) / "template/iso").is_dir()
    (listed,) = await asyncio.to_thread(kind.list_blocking, 100)
    assert (listed.volid, listed.size) == (str(volume), 2 * MIB)
    async with kind.reading(volume) as source:
        assert source.path == kind.path(volume)
    with pytest.raises(StorageError, match="already exists"):
        await kind.allocate(100, MIB, "qcow2", "vm-100-disk-0")
    assert await kind.free(volume, ANYTHING)


async def test_an_upload_ends_when_the_server_does_not_answer_and_its_rest_is_removed_later(
    server: FileServer, opened: Open, mount_manager: Mounts, tmp_path: Path
) -> None:
    store = MemoryStore("n1")
    kind = opened()
    text = "".join(f"\t{key} {value}\n" for key, value in kind.entry.options.items())
    await store.write("storage.cfg", f"nfs: nas\n{text}")
    half_made = IncompleteVolumes(
        Storages(store, Paths.under(tmp_path), (), mount_manager), tmp_path / "half-made"
    )
    path = kind.path(VolumeId("nas", "iso/a.iso"))

    async def sent(breaks_off: bool) -> AsyncIterator[bytes]:
        yield b"iso"
        if breaks_off:
            server.answers = False
            with pytest.raises(StorageError):
                kind.status_blocking()

    with pytest.raises(StorageError, match="does not answer"):
        await IncomingFile(path, half_made, access=kind.access).receive(sent(True))
    assert list(path.parent.glob(".arriving-*")) and half_made.finisher.needs_recovery.is_set()
    server.answers = True
    kind.status_blocking()
    await half_made.remove_leftovers()
    assert not list(path.parent.iterdir())
    arrival = IncomingFile(path, half_made, access=kind.access)
    await arrival.receive(sent(False))
    await arrival.commit()
    assert path.read_bytes() == b"iso" and not await half_made.finisher.pending()


async def test_a_volume_that_can_not_be_recorded_is_not_made(server: FileServer, opened: Open) -> None:
    def refuse(volume: VolumeId | None) -> None:
        raise OSError("no room for the record")

    kind = opened()
    with pytest.raises(StorageError, match="no room for the record"):
        await kind.allocate(100, MIB, on_reserve=refuse)
    assert not list(Path(kind.entry.path).glob("images/*/*"))


async def test_nothing_is_written_into_a_folder_that_is_no_mount(server: FileServer, opened: Open) -> None:
    kind = opened()
    await kind.activate()
    line = server.table.read_text().splitlines()[-1].split()
    line[2] = "0:4242"
    server.table.write_text(" ".join(line) + "\n")
    with pytest.raises(StorageError, match="was just unmounted"):
        await kind.allocate(100, MIB)


# Settings


@pytest.mark.parametrize(
    ("type", "settings", "message"),
    [
        ("nfs", {"server": "-o"}, "'-o' is not a server"),
        ("nfs", {"server": ""}, "a host name or an IP address"),
        ("nfs", {"export": "volume1"}, "'volume1' is not a path"),
        ("nfs", {"options": "vers=4.2, soft"}, "mount options, separated by commas and without spaces"),
        ("cifs", {"share": "a/b"}, "'a/b' is not a share"),
        ("cifs", {"smbversion": "1.0"}, "allowed: default, 2.0"),
        ("cifs", {"subdir": "/../x"}, "'/../x' is not a directory"),
        ("cifs", {"options": "credentials=/etc/shadow"}, "'credentials' can't be set here"),
        ("cifs", {"username": "a,uid=0"}, "has a comma"),
    ],
)
def test_wrong_settings_are_refused_with_what_is_allowed(
    opened: Open, type: str, settings: dict[str, str], message: str
) -> None:
    with pytest.raises(StorageError) as refused:
        opened(type, **settings)
    assert message in str(refused.value)


def test_storages_from_real_configurations_are_read() -> None:
    config = StorageConfig.parse(
        "nfs: nas\n\texport /volume1/backup\n\tpath /mnt/pve/nas\n\tserver 192.0.2.10\n\tcontent backup,iso\n"
        "\toptions vers=4.2\n\tprune-backups keep-last=3\n\n"
        "cifs: winbox\n\tpath /mnt/pve/winbox\n\tserver 192.0.2.11\n\tshare backup\n\tcontent backup\n"
        "\tusername anna\n\tdomain HOME\n\tsmbversion 3.11\n\nnfs: short\n\tserver nas\n\texport /x\n"
    )
    assert not config.problems and all(entry.shared for entry in config.entries)
    assert config.get("short").path == "/mnt/pve/short"


# Scanning a server


def fake_run(output: str) -> mounts.Run:
    def run(command: Sequence[str], deadline_s: float, stdin: str = "", settings: object = None) -> str:
        return output

    return run


def test_the_exports_of_a_server_are_listed() -> None:
    exports = scan.exports("nas", fake_run("/volume1/backup 192.0.2.0/24,10.0.0.1\n/volume 2   *\n"))
    assert exports == [
        {"path": "/volume1/backup", "options": "192.0.2.0/24,10.0.0.1"},
        {"path": "/volume 2", "options": "*"},
    ]


def test_the_shares_of_a_server_are_listed_without_its_own() -> None:
    output = "Disk|Data|All | files\nDisk|C$|Default share\nIPC|IPC$|IPC Service\nPrinter|hp|\nserver nas\n"
    assert scan.shares("nas", run=fake_run(output)) == [{"share": "Data", "description": "All | files"}]
