"""Keeps the store's daemon from importing trio. This saves 6.7 MiB, a quarter of its private memory."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator
from types import ModuleType


@contextlib.contextmanager
def without_trio() -> Iterator[None]:
    """Inside this context, ``import trio`` returns an empty module, unless trio is already loaded.

    pyfuse3 imports trio but does not use it in asyncio mode.
    """
    if "trio" in sys.modules:
        yield
        return
    sys.modules["trio"] = ModuleType("trio")
    try:
        yield
    finally:
        del sys.modules["trio"]
