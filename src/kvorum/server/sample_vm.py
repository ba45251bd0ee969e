"""Gives ``kvorum serve --sample`` a running VM to look at. It is a boot sector, so it needs no download."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator
from pathlib import Path

from kvorum.api.declaration import ROOT, Caller, Identity, Router, Services
from kvorum.api.tasks import TaskRunner
from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager

log = logging.getLogger(__name__)

VMID, NAME = 100, "sample"
DISK_BYTES = 16 << 20
TEXT = (
    "This is Kvorum's sample VM. It has no operating system, and shows your keys.\r\n"
    "Try a snapshot, a backup or a clone. For a real system, choose Create VM.\r\n\r\n"
)
# The machine code, and its source for GNU as (.code16, .intel_syntax noprefix).
_LISTING = """
31c0             xor ax, ax
8ed8             mov ds, ax
8ec0             mov es, ax
8ed0             mov ss, ax
bc0070           mov sp, 0x7000
fb               sti
fc               cld
ba0206           mov dx, 0x602     # enable ACPI's power button
b401             mov ah, 1
ef               out dx, ax
b80300           mov ax, 3         # clear the screen
cd10             int 0x10
be007d           mov si, 0x7d00    # show the text
ac         text: lodsb
84c0             test al, al
7405             jz idle
e84700           call show
ebf6             jmp text
f4         idle: hlt               # wait for the timer's tick, or a key
ba0006           mov dx, 0x600     # was the power button pressed?
ed               in ax, dx
f6c401           test ah, 1
7532             jnz off
a06c04           mov al, [0x46c]   # at every 16th tick
a80f             test al, 15
7513             jnz keys
a06d04           mov al, [0x46d]   # read 1 to 32 sectors, for the graph
241f             and al, 31
40               inc ax
b402             mov ah, 2
bb0080           mov bx, 0x8000
b90100           mov cx, 1
ba8000           mov dx, 0x80
cd13             int 0x13
b401       keys: mov ah, 1         # show a key that was pressed
cd16             int 0x16
74d6             jz idle
b400             mov ah, 0
cd16             int 0x16
e81400           call show
3c0d             cmp al, 13
75cb             jne idle
b00a             mov al, 10
e80b00           call show
ebc4             jmp idle
ba0406      off: mov dx, 0x604
b80020           mov ax, 0x2000
ef               out dx, ax
ebf7             jmp off
60         show: pusha
b40e             mov ah, 14
bb0700           mov bx, 7
cd10             int 0x10
61               popa
c3               ret
"""


def image() -> bytes:
    """Returns the VM's disk."""
    code = bytes.fromhex("".join(line.split()[0] for line in _LISTING.strip().splitlines()))
    boot_sector = (code.ljust(0x100, b"\0") + TEXT.encode()).ljust(510, b"\0") + b"\x55\xaa"
    return boot_sector.ljust(DISK_BYTES, b"\0")


@contextlib.asynccontextmanager
async def running(services: Services, folder: Path) -> AsyncIterator[None]:
    """Run the VM while the context is open. A file in ``folder`` tells that it was created once.

    Without QEMU, nothing happens: the list of problems says what to install.
    """
    manager, marker = services.get(GuestManager), folder / "sample-created"
    try:
        if manager.starter.facts.version and not manager.registry.vmids() and not marker.exists():
            await _create(services, folder / "sample.raw")
            marker.touch()
        if _is_there(manager) and manager.running(VMID) is None:
            await _run(services, f"/{VMID}/status/start")
    except (KvorumError, OSError) as error:
        log.warning("there is no running sample VM: %s", error)
    try:
        yield
    finally:
        if _is_there(manager):
            with contextlib.suppress(KvorumError):  # the command names each VM that still runs
                await _run(services, f"/{VMID}/status/shutdown", timeout="20")


def _is_there(manager: GuestManager) -> bool:
    with contextlib.suppress(KvorumError):
        return manager.registry.config(VMID).name == NAME
    return False


async def _create(services: Services, file: Path) -> None:
    await durable.in_thread(durable.write, file, image())
    try:
        disk = f"local:0,import-from={file},format=qcow2"
        await _run(services, "", vmid=str(VMID), name=NAME, memory="64", virtio0=disk)
    finally:
        await asyncio.to_thread(file.unlink)


async def _run(services: Services, path: str, **parameters: str) -> None:
    """Run a task of the VMs' API. Raises ``KvorumError`` if it fails."""
    match = services.get(Router).match("POST", f"/nodes/{services.get(GuestManager).store.node}/qemu{path}")
    upid = await services.get(Caller).call(match, Identity(ROOT), list(parameters.items()))
    if not (task := await services.get(TaskRunner).wait(str(upid))).succeeded:
        raise KvorumError(str(task.status))
