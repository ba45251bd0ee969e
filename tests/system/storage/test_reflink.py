"""Tests reflink copies of raw images. The ioctl is faked, because the test host's file system may lack it."""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path

import pytest

from kvorum.storage import StorageError
from kvorum.storage.images import inspection, operations, qemu_img, reflink

DATA = b"\x07" * (64 << 10)


@pytest.fixture
def pair(tmp_path: Path) -> tuple[Path, Path]:
    source, target = tmp_path / "source.raw", tmp_path / "target.raw"
    source.write_bytes(DATA)
    target.touch()
    return source, target


def fake_ioctl(monkeypatch: pytest.MonkeyPatch, code: int = 0) -> list[int]:
    """Fakes the reflink ioctl, which succeeds or fails with ``code``. Returns the list of its requests."""
    requests: list[int] = []

    def ioctl(target: int, number: int, source: int) -> int:
        requests.append(number)
        if code:
            raise OSError(code, os.strerror(code))
        data = os.pread(source, 1 << 20, 0)
        os.ftruncate(target, len(data))
        os.pwrite(target, data, 0)
        return 0

    monkeypatch.setattr(fcntl, "ioctl", ioctl)
    return requests


def test_an_empty_file_gets_the_content(pair: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    requests = fake_ioctl(monkeypatch)
    assert reflink.try_clone(*pair)
    assert requests == [0x40049409] and pair[1].read_bytes() == DATA


def test_a_missing_file_is_created(pair: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    fake_ioctl(monkeypatch)
    pair[1].unlink()
    assert reflink.try_clone(*pair)
    assert pair[1].read_bytes() == DATA and pair[1].stat().st_mode & 0o777 == 0o600


def test_a_larger_file_keeps_its_size(pair: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    fake_ioctl(monkeypatch)
    os.truncate(pair[1], 1 << 20)
    assert reflink.try_clone(*pair)
    assert pair[1].read_bytes() == DATA + bytes((1 << 20) - len(DATA))


def test_a_preallocated_file_stays_preallocated(
    pair: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    requests = fake_ioctl(monkeypatch)
    with pair[1].open("r+b") as file:
        os.posix_fallocate(file.fileno(), 0, 1 << 20)
    assert not reflink.try_clone(*pair) and requests == []


@pytest.mark.parametrize("code", [errno.EOPNOTSUPP, errno.EXDEV, errno.EINVAL, errno.ENOTTY])
async def test_data_is_copied_if_the_file_system_has_no_reflinks(
    pair: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    requests = fake_ioctl(monkeypatch, code)
    progress: list[float] = []
    await operations.convert(pair[0], "raw", ("-O", "raw", str(pair[1])), progress=progress.append)
    assert requests == [0x40049409] and pair[1].read_bytes() == DATA and progress[-1] == 1.0


async def test_a_copy_of_raw_data_needs_no_program_with_reflinks(
    pair: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    fake_ioctl(monkeypatch)
    progress: list[float] = []
    await operations.create(pair[1], "raw", len(DATA))
    monkeypatch.setattr(qemu_img, "running", None)
    await operations.convert(pair[0], "raw", ("-n", "-O", "raw", str(pair[1])), progress=progress.append)
    assert pair[1].read_bytes() == DATA and progress == [1.0]


@pytest.mark.parametrize(("source", "target"), [("raw", "qcow2"), ("qcow2", "raw")])
async def test_another_format_is_converted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str, target: str
) -> None:
    requests = fake_ioctl(monkeypatch)
    await operations.create(tmp_path / "one", source, 1 << 20)
    (tmp_path / "two").touch()
    await operations.convert(tmp_path / "one", source, ("-O", target, str(tmp_path / "two")))
    assert requests == [] and (await inspection.inspect(tmp_path / "two", target)).virtual_size == 1 << 20


async def test_a_full_disk_is_reported(pair: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    fake_ioctl(monkeypatch, errno.ENOSPC)
    with pytest.raises(StorageError, match=r"could not copy '.*source.raw': No space left on device"):
        await operations.convert(pair[0], "raw", ("-O", "raw", str(pair[1])))
