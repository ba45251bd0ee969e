"""Adds Microsoft's Secure Boot certificates of 2023 to a store of UEFI variables.

Debian's firmware comes with the certificates of 2011, which expire in 2026. Newer boot loaders are signed for
those of 2023. The program virt-fw-vars edits the store, and its package has the certificates. It runs as a
process in a sandbox, because the guest has written the store, and a damaged one makes the program loop.
"""

from __future__ import annotations

import sys
import tempfile
from importlib.metadata import distribution
from pathlib import Path

from kvorum.core.connection_errors import excerpt
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.programs import worker
from kvorum.core.sandbox import Sandbox
from kvorum.storage.host import programs
from kvorum.storage.host.own_thread import in_own_thread

NEWEST = "2023k"
"""The value of ``ms-cert`` for a store with all certificates of 2023, including the key exchange key."""
_MICROSOFT = "77fa9abd-0359-4d32-bd60-28f4e78f784b"
_CERTIFICATES = {
    "ms-kek-2023": "--add-kek",
    "windows-2023": "--add-db",
    "ms-uefi-2023": "--add-db",
    "ms-uefi-rom-2023": "--add-db",
}
MEMORY_BYTES = 256 << 20
PROCESSOR_S = 20
_DEADLINE_S = 120.0


async def with_new_certificates(store: bytes) -> bytes:
    """Returns the store with those certificates added that it lacks. Raises ``GuestError``."""
    return await in_own_thread(lambda: _edit(store))


def _edit(store: bytes) -> bytes:
    folder = Path(str(distribution("virt-firmware").locate_file("virt/firmware/certs/microsoft.com")))
    with tempfile.TemporaryDirectory() as private:
        path = Path(private, "variables")
        path.write_bytes(store)
        path.chmod(0o666)  # for the sandbox's user; the folder keeps all others out
        command = worker("virt.firmware.vars", "-l", "error", "--inplace", str(path))
        for name, option in _CERTIFICATES.items():
            command += [option, _MICROSOFT, str(folder / f"{name}.pem")]
        python = (sys.base_prefix, sys.prefix)
        box = Sandbox(memory_bytes=MEMORY_BYTES, processor_s=PROCESSOR_S, reads=python, writes=[path])
        try:
            programs.run(box.command(command), _DEADLINE_S)
        except KvorumError as error:
            reason = excerpt(str(error))
            if isinstance(error, programs.ProgramFailed) and (
                not error.errors or "MemoryError" in error.errors
            ):
                reason = "its variables are damaged, and take too much memory or time to read"
            raise GuestError(
                f"efidisk0: Microsoft's certificates could not be added ({reason}); the disk is unchanged"
            ) from error
        with path.open("rb") as file:
            return file.read(len(store))
