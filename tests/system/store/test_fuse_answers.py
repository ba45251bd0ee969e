"""Tests that a file system handler always answers the calling program, whatever it raises."""

from __future__ import annotations

import errno
import inspect

import pyfuse3
import pytest

from kvorum.store.fuse.answers import eio_on_exception
from kvorum.store.fuse.filesystem import Filesystem

HANDLERS = [name for name, member in vars(pyfuse3.Operations).items() if inspect.iscoroutinefunction(member)]


@pytest.mark.parametrize("name", HANDLERS)
async def test_a_handler_that_fails_answers_an_input_output_error(name: str) -> None:
    async def fails(self: object, *arguments: object) -> None:
        raise RuntimeError("Timeout should be used inside a task")

    async def refuses(self: object, *arguments: object) -> None:
        raise pyfuse3.FUSEError(errno.ENOENT)

    for handler, number in ((fails, errno.EIO), (refuses, errno.ENOENT)):
        handlers = eio_on_exception(type("Handlers", (pyfuse3.Operations,), {name: handler}))()
        with pytest.raises(pyfuse3.FUSEError) as raised:
            await getattr(handlers, name)()
        assert raised.value.errno == number


def test_all_handlers_of_etc_pve_are_guarded() -> None:
    ours = [name for name in HANDLERS if getattr(Filesystem, name) is not getattr(pyfuse3.Operations, name)]
    assert len(ours) > 20
    assert all(hasattr(getattr(Filesystem, name), "__wrapped__") for name in ours)
