"""Generates ``_abi.py`` from the C code in ``declarations.py``, so that commands need not parse C at startup.

Run it as ``python -m kvorum.store.corosync.native.generate``. It needs no compiler, because it uses cffi's
ABI mode.
"""

from __future__ import annotations

from pathlib import Path

from cffi import FFI  # type: ignore[import-untyped]

from kvorum.store.corosync.native.declarations import DECLARATIONS

_HEADER = "# fmt: off\n# ruff: noqa\n# mypy: ignore-errors\n"
TARGET = Path(__file__).with_name("_abi.py")


def generate(target: Path = TARGET) -> None:
    """Write the generated module to ``target``."""
    ffi = FFI()
    ffi.set_source("kvorum.store.corosync.native._abi", None)
    ffi.cdef(DECLARATIONS)
    ffi.emit_python_code(str(target))
    target.write_text(_HEADER + target.read_text())


if __name__ == "__main__":
    generate()
