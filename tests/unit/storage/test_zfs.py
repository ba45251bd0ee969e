"""Tests calls of the ``zfs`` command, the translation of its errors, and the use of zvols where available."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from permits import ANYTHING

from kvorum.core.ids import VolumeId
from kvorum.storage import StorageError
from kvorum.storage.errors import NoSpace
from kvorum.storage.kinds.registry import entry_of
from kvorum.storage.kinds.zfspool import datasets, foreign, zfs, zvols
from kvorum.storage.kinds.zfspool import storage as zfspool
from kvorum.storage.kinds.zfspool.storage import ZfsPoolStorage

OPTIONS = {"pool": "tank/vms", "content": "images", "blocksize": "16k"}


@pytest.fixture
def answer_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Installs a ``zfs`` that logs its arguments and runs the Python code in the file ``answer``."""
    program = tmp_path / "zfs"
    program.write_text(
        f"#!{sys.executable} -ISs\nimport sys\nfrom pathlib import Path\nhere = Path({str(tmp_path)!r})\n"
        "with (here / 'calls').open('a') as calls:\n    calls.write(' '.join(sys.argv[1:]) + chr(10))\n"
        "exec((here / 'answer').read_text())\n"
    )
    program.chmod(0o755)
    (tmp_path / "answer").write_text("")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return tmp_path


@pytest.mark.parametrize(
    ("words", "kind", "message"),
    [
        ("cannot open 'x': dataset does not exist", zfs.NoDataset, "does not exist"),
        ("cannot create 'x': dataset already exists", zfs.DatasetExists, "already exists"),
        ("cannot create 'x': out of space", NoSpace, "out of space"),
        ("connect: No such file\nPlease make sure that the zfs-fuse daemon is running.\nerror: failed "
         "to initialize ZFS library", StorageError, "ZFS does not run"),
        ("The ZFS modules are not loaded.\nTry running modprobe", StorageError, "ZFS does not run"),
        ("cannot destroy 'x': filesystem has dependent clones\nuse '-R'", StorageError, "clones$"),
        ("cannot rollback to 'x@a': more recent snapshots or bookmarks exist\nuse '-r' to force deletion of "
         "the following snapshots and bookmarks:\nx#b", StorageError, "with 'zfs destroy' first: x#b$"),
        ("", StorageError, "ended with status 1"),
    ],
)  # fmt: skip
def test_each_failure_gives_one_error_of_its_kind(
    answer_file: Path, words: str, kind: type, message: str
) -> None:
    (answer_file / "answer").write_text(f"sys.exit({words!r} or 1)")
    with pytest.raises(StorageError, match=message) as error:
        zfs.run("create", "x")
    assert type(error.value) is kind and "\n" not in str(error.value)


def test_a_node_without_zfs_names_the_package_to_install(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(StorageError, match="install the package zfsutils-linux"):
        ZfsPoolStorage(entry_of("zfspool", "s1", OPTIONS)).status_blocking()


def test_a_busy_dataset_is_retried_for_a_limited_time(
    answer_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    busy = "sys.exit('cannot destroy: dataset is busy')"
    (answer_file / "answer").write_text(f"if (here / 'calls').read_text().count(chr(10)) < 3: {busy}")
    zfs.run("destroy", "x", retry_if_busy=True)
    assert (answer_file / "calls").read_text() == "destroy x\n" * 3
    (answer_file / "answer").write_text(busy)
    with pytest.raises(StorageError, match="busy"):
        zfs.run("destroy", "x")
    monkeypatch.setattr(zfs, "BUSY_TIMEOUT_S", 0.1)
    with pytest.raises(StorageError, match="busy"):
        zfs.run("destroy", "x", retry_if_busy=True)


@pytest.mark.parametrize(("sparse", "flag"), [("1", " -s"), ("0", "")])
def test_where_the_kernel_has_zfs_a_disk_is_a_volume_of_whole_blocks(
    answer_file: Path, monkeypatch: pytest.MonkeyPatch, sparse: str, flag: str
) -> None:
    monkeypatch.setattr(zfspool, "CONTROL_DEVICE", answer_file)
    monkeypatch.setattr(zvols, "await_device", lambda path: None)
    kind = ZfsPoolStorage(entry_of("zfspool", "s1", {**OPTIONS, "sparse": sparse}))
    volume = VolumeId("s1", "vm-100-disk-0")
    assert str(kind.path(volume)) == "/dev/zvol/tank/vms/vm-100-disk-0"
    kind._claim(volume, (5 << 20) + 1024)
    created = f"create{flag} -b 16k -o kvorum:made=on -o volmode=dev -V {6 << 20} tank/vms/vm-100-disk-0\n"
    assert (answer_file / "calls").read_text() == created
    assert kind.capabilities.thin == (sparse == "1")


async def test_a_volume_is_used_after_its_device_has_appeared(
    answer_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """udev makes the links below /dev/zvol some time after ``zfs`` has ended."""
    waited: list[str] = []
    monkeypatch.setattr(zfspool, "CONTROL_DEVICE", answer_file)
    monkeypatch.setattr(zvols, "await_device", lambda path: waited.append(path.name))
    monkeypatch.setattr(zvols, "await_removal", lambda path: waited.append(f"no {path.name}"))
    kind = ZfsPoolStorage(entry_of("zfspool", "s1", OPTIONS))

    async def skip_check(volume: VolumeId) -> None:
        return

    monkeypatch.setattr(kind, "_must_exist", skip_check)
    monkeypatch.setattr(kind, "_snapshots", lambda volume: ["one"])
    monkeypatch.setattr(datasets.Datasets, "rename", lambda *names: None)
    monkeypatch.setattr(datasets.Datasets, "make_base", lambda *names: None)
    monkeypatch.setattr(datasets.Datasets, "destroy", lambda *names: True)
    volume = VolumeId("s1", "vm-100-disk-0")
    await kind.hand_over(volume, 101)
    await kind.make_base(volume)
    async with kind.reading(volume, "one") as source:
        last = source.path.name
    await kind.free(volume, ANYTHING)
    await kind.activate_volume(volume)
    removal = "no vm-100-disk-0"
    assert waited == [removal, "vm-101-disk-0", removal, "base-100-disk-0", last, removal, "vm-100-disk-0"]
    assert (
        "clone -o kvorum:made=on -o volmode=dev tank/vms/vm-100-disk-0@one"
        in (answer_file / "calls").read_text()
    )


async def test_only_the_zvols_of_vms_are_listed_and_no_file_system_is_removed(
    answer_file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel's ZFS also lists the pool's own snapshots, with "-" for what they don't have."""
    rows = {
        "": ("filesystem", "-"),
        "@autosnap_2026-03-01_00:00:01_daily": ("snapshot", "-"),
        "/base-100-disk-0": ("volume", "-"),
        "/vm-101-disk-0": ("volume", "tank/vms/base-100-disk-0@__base__"),
        "/base-102-disk-0": ("volume", "tank/vms/base-100-disk-0@__base__"),
        "/vm-101-state-before": ("volume", "-"),
        "/vm-101-cloudinit": ("volume", "-"),
        "/vm-101-files": ("filesystem", "-"),
        "/basevol-200-disk-0": ("filesystem", "-"),
        "/subvol-201-disk-0": ("filesystem", "tank/vms/basevol-200-disk-0@__base__"),
        "/swap": ("volume", "-"),
    }
    text = "".join(
        f"tank/vms{name}\t{key}\t{value}\n"
        for name, (type, origin) in rows.items()
        for key, value in {
            "type": type, "origin": origin, "used": 1, "creation": 1,
            "volsize": 512 if type == "volume" else "-",
        }.items()
    )  # fmt: skip
    (answer_file / "answer").write_text(f"sys.stdout.write({text!r})")
    monkeypatch.setattr(zfspool, "CONTROL_DEVICE", answer_file)
    kind = ZfsPoolStorage(entry_of("zfspool", "s1", OPTIONS))
    assert [volume.volid.removeprefix("s1:") for volume in kind.list_blocking()] == [
        "base-100-disk-0", "base-100-disk-0/base-102-disk-0", "base-100-disk-0/vm-101-disk-0",
        "vm-101-cloudinit", "vm-101-state-before",
    ]  # fmt: skip
    for name, refusal in (("vm-101-files", "is a ZFS file system"), ("subvol-201-disk-0", "is not a volume")):
        with pytest.raises(StorageError, match=refusal):
            await kind.free(VolumeId("s1", name), ANYTHING)
    assert "destroy" not in (answer_file / "calls").read_text()


def test_the_snapshots_of_other_programs_are_recognized() -> None:
    others = [
        "__replicate_100-0_1700000000__", "__migration__", "autosnap_2026-03-01_00:00:01_daily",
        "zfs-auto-snap_hourly-2026-03-01-0017", "zrepl_20260301_001700_000", "2026-03-01",
    ]  # fmt: skip
    own = ["before-upgrade", "autodaily260301001700", "autosnap_test", "replica-1700000000"]
    assert list(filter(foreign.is_foreign, [*own, *others])) == others


def test_a_link_to_the_device_of_another_volume_is_not_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A volume was renamed, and another volume now has its device number.

    udev has not updated the link under /dev/zvol yet.
    """
    monkeypatch.setattr(zvols, "DEVICES", tmp_path)
    monkeypatch.setattr(zvols, "DEADLINE_S", 0.1)
    names = {"zd0": "tank/vm-101-disk-0"}
    monkeypatch.setattr(zvols, "_zvol_name", lambda path: names[path.resolve().name])
    (tmp_path / "zd0").touch()
    (tmp_path / "tank").mkdir()
    link = tmp_path / "tank/vm-100-disk-0"
    link.symlink_to(tmp_path / "zd0")
    with pytest.raises(StorageError, match="did not appear"):
        zvols.await_device(link)
    names["zd0"] = "tank/vm-100-disk-0"
    zvols.await_device(link)


@pytest.mark.parametrize("has_udevadm", [True, False])
def test_a_new_link_is_trusted_only_after_udev_has_settled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_udevadm: bool
) -> None:
    settled, seen = tmp_path / "settled", []
    monkeypatch.setattr(zvols, "_SETTLE", ("touch" if has_udevadm else tmp_path / "missing", settled))
    monkeypatch.setattr(zvols, "await_device", lambda path: seen.append(settled.exists()))
    zvols.await_new_device(tmp_path / "clone")
    assert seen == [has_udevadm]


def test_a_device_of_no_volume_has_no_name(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    assert [zvols._zvol_name(path) for path in (tmp_path / "file", tmp_path / "none")] == ["", ""]
