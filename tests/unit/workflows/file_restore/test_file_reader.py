"""Tests the reader of single files in this process: paths, archives, and the layout of a VM's disks."""

from __future__ import annotations

import gzip
import io
import os
import random
import struct
import subprocess
import tarfile
import zipfile
from pathlib import Path

import pytest
import zstandard

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.guests.container.inside.archives import decompressor_of
from kvorum.workflows.file_restore.methods.commands import guest_path
from kvorum.workflows.file_restore.reader import packing, server
from kvorum.workflows.file_restore.reader.archive import ArchiveTree
from kvorum.workflows.file_restore.reader.disks import Appliance, DiskTree
from kvorum.workflows.file_restore.reader.mounted import MountedTree
from kvorum.workflows.file_restore.reader.protocol import (
    PIECE_BYTES,
    Begin,
    Entry,
    List,
    OpenContainer,
    Read,
    shown,
)
from kvorum.workflows.file_restore.reader.tree import Member, Tree, Unreadable

ODD = b"gr\xfcn\x1b\n..\\x"
SPARSE = bytes(3 << 20) + b"middle" + bytes(1 << 20)


class Client:
    def __init__(self, tree: Tree) -> None:
        self._server = server.Server(lambda request: tree)
        self.ask(OpenContainer([]))

    def ask(self, request):
        if (answer := self._server.answer(request)).error:
            raise KvorumError(answer.error)
        assert len(answer.data) <= 2 * PIECE_BYTES
        return answer

    def names(self, path: bytes) -> list[bytes]:
        return [each.name for each in self.ask(List(path)).entries]

    def get(self, path: bytes, form="zip") -> bytes:
        self.ask(Begin("id", path, form))
        data = b""
        while not (answer := self.ask(Read("id"))).is_last:
            data += answer.data
        return data + answer.data


def filled(top: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)
    return top


@pytest.fixture(params=["mounted", "archive"])
def files(request: pytest.FixtureRequest, tmp_path: Path) -> Client:
    top = filled(tmp_path / "top", {"etc/a": "a", "home/empty": "", f"home/{os.fsdecode(ODD)}": "odd"})
    with (top / "home/sparse").open("wb") as file:
        file.truncate(len(SPARSE))
        os.pwrite(file.fileno(), b"middle", 3 << 20)
    for name in ("hard", "hard2"):
        os.link(top / "etc/a", top / "home" / name)
    for name, target in {"home/link": "/etc", "up": "../../..", "loop": "loop"}.items():
        (top / name).symlink_to(target)
    os.mkfifo(top / "etc/pipe")
    os.utime(top / "etc/a", (5, 5))
    (top / "srv").mkdir()
    if request.param == "mounted":
        return Client(MountedTree(bytes(top), ["/srv"]))
    archive = tmp_path / "a.tar.gz"
    subprocess.run(["tar", "-czSf", archive, "--format=posix", "--sort=name", "-C", top, "."], check=True)
    return Client(ArchiveTree(OpenContainer(["/srv"], str(archive))))


def test_files_come_back_equal_and_links_stay_in_the_tree(files: Client) -> None:
    assert files.names(b"/") == files.names(b"/up") == [b"etc", b"home", b"srv", b"loop", b"up"]
    assert files.names(b"/etc") == [b"a"]
    wanted = {b"link/a": b"a", b"hard": b"a", b"empty": b"", ODD: b"odd", b"sparse": SPARSE}
    assert all(files.get(b"/home/" + name) == data for name, data in wanted.items())
    assert shown(ODD) == "grün<U+001B><U+000A>..\\x"


def test_a_folder_comes_as_zip_or_tar(files: Client) -> None:
    with zipfile.ZipFile(io.BytesIO(files.get(b"/home"))) as zipped:
        assert zipped.read("home/sparse") == SPARSE and zipped.read("home/hard") == b"a"
        assert zipped.read("home/grün\x1b\n..%5Cx") == b"odd"
    data = zstandard.ZstdDecompressor().decompressobj().decompress(files.get(b"/home", "tar.zst"))
    with tarfile.open(fileobj=io.BytesIO(data)) as packed:
        assert packed.extractfile("home/hard2").read() == b"a" and packed.getmember("home/hard").mtime == 5
        assert packed.getmember("home/link").linkname == "/etc"
        assert b"home/" + ODD in map(os.fsencode, packed.getnames())
    with tarfile.open(fileobj=io.BytesIO(files.get(b"/home/link/a", "tar"))) as packed:
        assert packed.getnames() == ["./home/link/a"]


def test_a_bad_path_gets_one_sentence(files: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    sentences = {b"/etc/a/b": "does not exist", b"/loop": "loop", b"/srv": "left out", b"/srv/x": "left out"}
    for path, words in sentences.items():
        for ask in (files.get, files.names):
            with pytest.raises(KvorumError, match=words):
                ask(path)
    assert files.ask(Begin("id", b"/", "tar")).warnings == ["'/srv' is on a volume that was left out"]
    monkeypatch.setattr(server, "MAX_LISTED", 2)
    with pytest.raises(KvorumError, match="more than 2 entries"):
        files.names(b"/")


def test_a_file_that_ends_early_is_an_error() -> None:
    with pytest.raises(Unreadable, match="damaged"):
        list(packing.as_tar([Member((b"a",), Entry(b"a", "f", 5), [b"four"])]))


def test_an_archive_with_foreign_names_or_damage_is_harmless(tmp_path: Path) -> None:
    def opened(data: bytes) -> Client:
        (tmp_path / "a.tar").write_bytes(data)
        return Client(ArchiveTree(OpenContainer([], str(tmp_path / "a.tar"))))

    names = ("../out", "/abs/x", "a/../../out", "ü" * 80)
    whole = b"".join(tarfile.TarInfo(name).tobuf() for name in names) + bytes(1024)
    assert opened(whole).names(b"/") == [b"abs", names[-1].encode()]
    for damaged in (whole[:1024], whole[:512] + b"x" + whole[513:], gzip.compress(whole)[:-3], b""):
        with pytest.raises(Unreadable, match="damaged or incomplete"):
            opened(damaged)
    for at in random.Random(1).sample(range(len(whole)), 20):
        try:
            opened(whole[:at] + b"\xff" + whole[at + 1 :]).get(b"/")
        except Unreadable:
            continue


class Folders(Appliance):
    """Has a folder for each device that can be mounted."""

    def __init__(self, top: Path, devices: dict[str, str]) -> None:
        self._top, self._devices = top, {f"/dev/{name}".encode(): facts for name, facts in devices.items()}

    def disks(self):
        return [b"/dev/sda", b"/dev/sdb"]

    def volumes(self):
        return list(self._devices)

    def probe(self, device):
        return dict(each.split(b"=") for each in self._devices.get(device, "").encode().split())

    def mount(self, device, options):
        assert options.startswith(b"ro")
        self.options = options
        folder = self._top / device[5:].decode() / options.partition(b"subvol=")[2].decode()
        return MountedTree(bytes(folder.resolve(strict=True)))


def test_a_vms_files_are_where_its_fstab_puts_them(tmp_path: Path) -> None:
    fstab = """
        # /dev/sda1 /home vfat
        UUID=r / btrfs subvol=@
        UUID="r" /home btrfs noatime,subvol=@home 0 0
        UUID=AB-CD /my\\040efi vfat
        /dev/mapper/my--vg-data /data ext4 defaults
        /data/www /www none bind
        /dev/vda1 /second ext4 defaults
        /dev/mapper/crypt /secret ext4 defaults
        proc /proc proc defaults
    """
    places = {
        "/home": "sda2/@home", "/my efi": "sda1", "/data": "my-vg/data", "/www": "my-vg/data/www",
        "/second": "sdb1", "/drive-scsi0.img.fidx/part/2/@home": "sda2/@home",
        "/drive-scsi0.img.fidx/lvm/my-vg/data": "my-vg/data",
    }  # fmt: skip
    filled(tmp_path, {"sda2/@/etc/fstab": fstab, **{f"{each}/x": each for each in places.values()}})
    devices = {
        "sda1": "TYPE=vfat UUID=AB-CD", "sda2": "TYPE=btrfs UUID=r", "sda3": "TYPE=LVM2_member",
        "sda4": "TYPE=swap", "my-vg/data": "TYPE=ext4", "sdb1": "TYPE=ext4",
    }  # fmt: skip
    files = Client(DiskTree(Folders(tmp_path, devices), ["scsi0", "virtio0"]))
    assert {path: files.get(f"{path}/x".encode()).decode() for path in places} == places
    assert files.names(b"/") == [b"etc", b"drive-scsi0.img.fidx", b"drive-virtio0.img.fidx"]
    assert files.names(b"/drive-scsi0.img.fidx/part") == [b"1", b"2"]
    assert zipfile.ZipFile(io.BytesIO(files.get(b"/"))).namelist() == ["etc/", "etc/fstab"]
    assert len(files.ask(Begin("id", b"/", "tar")).warnings) == 1
    with pytest.raises(KvorumError, match="'/secret' is on '/dev/mapper/crypt', which is encrypted or"):
        files.get(b"/secret/x")


@pytest.mark.parametrize(
    ("facts", "words"), [("TYPE=BitLocker", "is encrypted"), ("", "no known file"), ("TYPE=xfs", "damaged")]
)
def test_an_unreadable_file_system_gets_one_sentence(tmp_path: Path, facts: str, words: str) -> None:
    files = Client(DiskTree(Folders(tmp_path, {"sda1": facts}), ["scsi0"]))
    assert files.names(b"/") == [b"drive-scsi0.img.fidx"]
    for path in (b"/", b"/etc/hosts", b"/drive-scsi0.img.fidx/part/1"):
        with pytest.raises(KvorumError, match=f"part/1' .*{words}.*; restore or clone the whole VM"):
            files.get(path)


def test_an_empty_or_missing_path_names_the_file_systems_that_are_mounted_nowhere(tmp_path: Path) -> None:
    filled(tmp_path, {"sda1/etc/fstab": "/dev/sda2 /boot vfat", "sda2/x": "", "sda9/x": ""})
    for folder in ("sda1/mnt/data", "sda9/empty"):
        (tmp_path / folder).mkdir(parents=True)
    devices = {"sda1": "TYPE=erofs", "sda2": "TYPE=vfat LABEL=boot", "sda3": ""}
    devices |= {f"sda{n}": f"TYPE=squashfs PART_ENTRY_NAME=slot{n}" for n in range(4, 9)}
    files = Client(DiskTree(Folders(tmp_path, devices | {"sda9": r"TYPE=ext4 LABEL=my\$data"}), ["scsi0"]))
    with pytest.raises(KvorumError, match="'/mnt/data/x' does not exist") as missing:
        files.get(b"/mnt/data/x")
    requests = (List(b"/mnt/data"), Begin("id", b"/mnt/data", "tar"))
    for text in (str(missing.value), *(files.ask(each).warnings[0] for each in requests)):
        assert "part/4 (slot4), " in text and "/drive-scsi0.img.fidx/part/9 (my$data)" in text
        assert not any(f"part/{number}" in text for number in (1, 2, 3))
    for path in (b"/etc", b"/drive-scsi0.img.fidx/part/9/empty"):
        assert not files.ask(List(path)).warnings and not files.ask(Begin("id", path, "tar")).warnings


@pytest.mark.parametrize(("version", "option"), [("2", b"ufstype=ufs2"), ("1", b"ufstype=44bsd")])
def test_linux_is_told_which_ufs_it_mounts(tmp_path: Path, version: str, option: bytes) -> None:
    appliance = Folders(filled(tmp_path, {"sda1/etc/fstab": ""}), {"sda1": f"TYPE=ufs VERSION={version}"})
    DiskTree(appliance, ["scsi0"])
    assert option in appliance.options.split(b",")


def test_a_path_is_written_as_in_the_guest() -> None:
    assert guest_path("c:\\Users\\a") == guest_path("//Users/./a/") == Path("/Users/a")
    for text in ("etc", "/a/../b", "C:\\..", "D:\\a", "/\0"):
        with pytest.raises(ParameterError):
            guest_path(text)


@pytest.mark.parametrize("kind", ["mounted", "archive", "scanned"])
@pytest.mark.parametrize("parts", [0, 3, 4, 24, 25])
def test_tar_makes_the_holes_again(tmp_path: Path, kind: str, parts: int) -> None:
    top, name = filled(tmp_path / "top", {"next": "next"}), os.fsdecode(ODD * 12)
    with (top / name).open("wb") as file:
        file.truncate((8 << 20) + 5)
        for number in range(parts):
            os.pwrite(file.fileno(), b"data %d" % number, ((32 if parts % 2 else 30) - number << 18) - 1)
    tree: Tree = MountedTree(bytes(top))
    if kind == "archive":
        subprocess.run(["tar", "-cSf", tmp_path / "a.tar", "--format=posix", "-C", top, "."], check=True)
        tree = ArchiveTree(OpenContainer([], str(tmp_path / "a.tar")))
    elif kind == "scanned":
        tree.data_ranges = lambda path, size: Tree.data_ranges(tree, path, size)
    subprocess.run(["tar", "-xC", tmp_path], input=Client(tree).get(b"/", "tar"), check=True)
    assert (tmp_path / name).read_bytes() == (top / name).read_bytes()
    assert (tmp_path / name).stat().st_blocks * 512 < 4 << 20 and (tmp_path / "next").read_text() == "next"


def test_a_huge_hole_is_not_read_and_no_name_looks_like_a_compression(tmp_path: Path) -> None:
    with (filled(tmp_path / "top", {"BZh": ""}) / "BZh").open("wb") as file:
        os.pwrite(file.fileno(), b"end", 1 << 40)
    data = Client(MountedTree(bytes(tmp_path / "top"))).get(b"/BZh", "tar")
    subprocess.run(["tar", "-xC", tmp_path], input=data, check=True)
    with (tmp_path / "BZh").open("rb") as file:
        assert os.pread(file.fileno(), 9, 1 << 40) == b"end" and not decompressor_of(data)


def test_a_zip_has_the_times_in_utc(files: Client) -> None:
    assert zipfile.ZipFile(io.BytesIO(files.get(b"/etc"))).getinfo("etc/a").extra == struct.pack(
        "<2sHBi", b"UT", 5, 1, 5
    )


@pytest.mark.parametrize(
    ("keys", "others", "name", "is_found"),
    [
        ("scsi0 scsi2", "", "/dev/sdb1", True), ("virtio0 scsi1", "", "/dev/sda1", True),
        ("virtio0 scsi1", "scsi2", "/dev/sdb1", False), ("scsi0 scsi10", "scsi2", "/dev/sdc1", True),
        ("sata0 scsi1", "", "/dev/sdb1", False), ("scsi0 scsi1", "", "LABEL=a$b", True),
        ("sata0 scsi1", "", "/dev/disk/by-id/scsi-0QEMU_QEMU_HARDDISK_drive-scsi1-part1", True),
        ("scsi0 scsi1", "", "PARTUUID=AB-01", True),
    ],
)  # fmt: skip
def test_a_device_has_the_name_that_linux_gives_it(
    tmp_path: Path, keys: str, others: str, name: str, is_found: bool
) -> None:
    filled(tmp_path, {"sda1/etc/fstab": f"{name} /data ext4\n/data /www none rbind", "sdb1/x": "x"})
    (tmp_path / "sdb1").chmod(0o710)
    devices = {"sda1": "TYPE=ext4", "sdb1": r"TYPE=ext4 LABEL=a\$b PART_ENTRY_UUID=ab-01"}
    (tmp_path / "sda1/data").mkdir()
    files = Client(DiskTree(Folders(tmp_path, devices), keys.split(), others.split()))
    for point in (b"/data", b"/www"):
        if is_found:
            assert files.get(point + b"/x") == b"x"
            assert tarfile.TarFile(fileobj=io.BytesIO(files.get(point, "tar"))).next().mode == 0o710
        else:
            with pytest.raises(KvorumError, match="on none of these disks"):
                files.get(point + b"/x")


def test_a_file_that_only_windows_can_read_never_seems_restored(tmp_path: Path) -> None:
    (filled(tmp_path, {"a": "a"}) / "cloud").symlink_to("unsupported reparse tag 0x9000601a")
    files = Client(MountedTree(bytes(tmp_path)))
    for form in ("tar", "zip"):
        with pytest.raises(KvorumError, match="only Windows can read '/cloud'"):
            files.get(b"/cloud", form)
    files.ask(Begin("id", b"/", "tar"))
    while not (answer := files.ask(Read("id"))).is_last:
        pass
    assert answer.warnings == ["only Windows can read '/cloud', so the copy has a link in its place"]


def test_an_archive_has_a_file_with_holes_and_much_data(tmp_path: Path) -> None:
    """From 8 GiB of data on, GNU tar adds the field 'size'."""
    info, fields = tarfile.TarInfo("other"), {"major": "1", "minor": "0", "name": "a", "realsize": "4608"}
    info.pax_headers = {f"GNU.sparse.{key}": value for key, value in fields.items()} | {"size": "1024"}
    member = info.tobuf() + b"1\n4096\n512\n".ljust(512, b"\0") + b"x" * 512
    (tmp_path / "a.tar").write_bytes(member + tarfile.TarInfo("b").tobuf() + bytes(1024))
    files = Client(ArchiveTree(OpenContainer([], str(tmp_path / "a.tar"))))
    assert files.names(b"/") == [b"a", b"b"] and files.get(b"/a") == bytes(4096) + b"x" * 512
