"""Tests failed closes by calling the file system directly, because a real mount can't force the timing."""

from __future__ import annotations

import errno
import os
import threading
from pathlib import Path
from unittest.mock import Mock

import pyfuse3
import pytest

from kvorum.core.errors import KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.paths import Paths
from kvorum.store.daemon import running_store
from kvorum.store.fuse.filesystem import Filesystem
from kvorum.store.fuse.inodes import ROOT
from kvorum.store.group.membership import MembershipSource

WHO = Mock(spec=pyfuse3.RequestContext, uid=0, gid=0, pid=1, umask=0)


@pytest.mark.parametrize(
    ("error", "number"), [(NoQuorum("no"), errno.EROFS), (OutcomeUnknown("perhaps"), errno.EIO)]
)
async def test_data_of_a_failed_close_is_not_written_at_release(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: KvorumError, number: int
) -> None:
    """close(2) causes two FUSE requests, ``flush`` and then ``release``.

    The program gets only the result of ``flush``.
    """
    forgotten = threading.Event()
    monkeypatch.setattr(pyfuse3, "invalidate_entry", lambda parent, name: forgotten.set())
    paths = Paths.under(tmp_path)
    async with running_store(paths, node="n1", fuse=False, corosync=False) as host:
        await host.transact((), (), "test", 20)
        filesystem = Filesystem(host, MembershipSource(None, "n1"), lambda: None)
        try:
            info, _ = await filesystem.create(ROOT, b"f", 0o640, os.O_WRONLY, WHO)
            await filesystem.write(info.fh, 0, b"refused")
            with monkeypatch.context() as refusing:

                async def refuse(*_: object) -> int:
                    raise error

                refusing.setattr(host, "transact", refuse)
                with pytest.raises(pyfuse3.FUSEError) as refused:
                    await filesystem.flush(info.fh)
            assert refused.value.errno == number
            await filesystem.release(info.fh)
            assert host.tree.read("f") is None
            assert forgotten.wait(10), "the kernel does not keep the name, or the next try would meet ENOENT"
            info, _ = await filesystem.create(ROOT, b"f", 0o640, os.O_WRONLY, WHO)
            await filesystem.write(info.fh, 0, b"taken")
            await filesystem.flush(info.fh)
            await filesystem.release(info.fh)
            file = host.tree.read("f")
            assert file is not None and file.data == b"taken"
        finally:
            filesystem.close()


async def test_a_later_close_writes_the_data_of_an_earlier_failed_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In the shell command ``{ a; b; } > f``, the close after ``a`` fails and the close after ``b`` works.

    The file must then contain the output of ``a``, and not a hole in its place.
    """
    async with running_store(Paths.under(tmp_path), node="n1", fuse=False, corosync=False) as host:
        await host.transact((), (), "test", 20)
        filesystem = Filesystem(host, MembershipSource(None, "n1"), lambda: None)
        try:
            info, _ = await filesystem.create(ROOT, b"f", 0o640, os.O_WRONLY, WHO)
            await filesystem.write(info.fh, 0, b"a\n")
            with monkeypatch.context() as refusing:

                async def refuse(*_: object) -> int:
                    raise NoQuorum("no")

                refusing.setattr(host, "transact", refuse)
                with pytest.raises(pyfuse3.FUSEError):
                    await filesystem.flush(info.fh)
            await filesystem.write(info.fh, 2, b"b\n")
            await filesystem.flush(info.fh)
            await filesystem.release(info.fh)
            file = host.tree.read("f")
            assert file is not None
            assert file.data == b"a\nb\n"
        finally:
            filesystem.close()
