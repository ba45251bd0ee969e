"""Finds out whether KVM works on this node by running a tiny test guest.

It is not enough to check for /dev/kvm. On some machines, such as nested VMs, the device can be opened, but
guests never get past 16-bit code.

The test guest consists only of a 64 KiB firmware. The firmware switches from real mode through protected mode
to 64-bit mode, computes a value with a 64-bit shift, and writes the value to QEMU's isa-debug-exit port. The
result of the test is cached until the host reboots or the QEMU binary changes.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import struct
import tempfile
from pathlib import Path

import msgspec

from kvorum.core.background import cancelled_on_exit

DEADLINE_S = 3.0
BUSY_S = 10.0
"""The maximum extra time that the KVM test gets after its deadline, in case the node is just busy."""
_EXIT_PORT = 0x501
_PROBE_VALUE = 0x2A
_PROBE_STATUS = _PROBE_VALUE << 1 | 1  # QEMU, hw/misc/debugexit.c
_SIZE = 0x10000
_ALIAS = 0xF0000  # the firmware is also mapped here, below 1 MiB


class Accelerator(msgspec.Struct, frozen=True):
    """The accelerator that works on this node, and the reason if it is not KVM."""

    name: str
    reason: str = ""


class _Cached(msgspec.Struct, frozen=True):
    boot: str
    binary: str
    result: Accelerator


async def find(binary: str, cache: Path) -> Accelerator:
    """Returns the accelerator to use: ``kvm`` if KVM works, else ``tcg`` with the reason.

    The result is stored in the file ``cache``. KVM is tested again only after the host has rebooted or the
    QEMU binary has changed.
    """
    boot, version = await asyncio.to_thread(_boot_and_binary, binary)
    try:
        cached = msgspec.json.decode(await asyncio.to_thread(cache.read_bytes), type=_Cached)
        if (cached.boot, cached.binary) == (boot, version):
            return cached.result
    except (OSError, msgspec.MsgspecError):
        pass
    result = await probe(binary)
    data = msgspec.json.encode(_Cached(boot, version, result))
    await asyncio.to_thread(_write_cache, cache, data)
    return result


async def probe(binary: str, accelerator: str = "kvm", deadline_s: float = DEADLINE_S) -> Accelerator:
    """Test an accelerator by running a tiny guest with it.

    Returns that accelerator if it works, or else ``tcg`` and the reason for the failure. The guest has
    ``deadline_s`` seconds to finish. On a busy node, a KVM guest gets up to ``BUSY_S`` seconds more.
    """
    if accelerator == "kvm" and not os.access("/dev/kvm", os.R_OK | os.W_OK):
        return Accelerator("tcg", "this node has no /dev/kvm, or QEMU may not open it")
    with tempfile.NamedTemporaryFile(prefix="kvorum-probe-") as file:
        file.write(firmware())
        file.flush()
        try:
            process = await asyncio.create_subprocess_exec(
                *(binary, "-machine", "pc", "-accel", accelerator, "-m", "16", "-nodefaults"),
                *("-no-user-config", "-display", "none", "-no-reboot", "-bios", file.name),
                *("-device", f"isa-debug-exit,iobase={hex(_EXIT_PORT)},iosize=1"),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.DEVNULL,
                stderr=asyncio.subprocess.PIPE,
            )
        except OSError as error:
            return Accelerator("tcg", f"'{binary}' can't be run: {error.strerror}")
        kvm_test = asyncio.create_task(process.communicate())
        try:
            await asyncio.wait({kvm_test}, timeout=deadline_s)
            if not kvm_test.done() and accelerator == "kvm":
                await _wait_while_busy(binary, kvm_test)
            if not kvm_test.done():
                reason = f"KVM could not start a guest in 64-bit mode within {deadline_s:g} s"
                return Accelerator("tcg", reason)
        finally:
            if process.returncode is None:
                process.kill()
            async with asyncio.timeout(10.0):
                _, errors = await kvm_test
    if process.returncode == _PROBE_STATUS:
        return Accelerator(accelerator)
    lines = errors.decode(errors="replace").strip().splitlines()
    return Accelerator("tcg", f"KVM does not work: {lines[-1] if lines else f'status {process.returncode}'}")


async def _wait_while_busy(binary: str, kvm_test: asyncio.Task[tuple[bytes, bytes]]) -> None:
    """Wait longer for an overdue KVM test, in case the node is just busy.

    A second test, without KVM, serves as the timer: it is slow on a busy node and quick on an idle one. The
    wait ends when either test ends, or after ``BUSY_S``.
    """
    emulated = asyncio.create_task(probe(binary, "tcg", BUSY_S))
    async with cancelled_on_exit(emulated):
        await asyncio.wait((kvm_test, emulated), return_when=asyncio.FIRST_COMPLETED)


def firmware() -> bytes:
    """Returns the firmware image of the guest that tests KVM.

    Addresses in the image are relative to 0xF0000. For the switch to 64-bit mode, see Intel SDM vol. 3,
    10.8.5.
    """
    code16_at, gdt_at, gdtr_at, code32_at, code64_at = 0x0, 0x40, 0x60, 0x80, 0x100
    gdt = struct.pack("<4Q", 0, 0x00CF9A000000FFFF, 0x00CF92000000FFFF, 0x00AF9A000000FFFF)
    code16 = b"".join((
        b"\xfa",  # cli
        b"\x66\x2e\x0f\x01\x16" + struct.pack("<H", gdtr_at),  # lgdt cs:[gdtr]
        b"\x0f\x20\xc0\x0c\x01\x0f\x22\xc0",  # cr0 |= PE
        b"\x66\xea" + struct.pack("<IH", _ALIAS + code32_at, 0x08),  # jump to 32-bit code
    ))  # fmt: skip
    code32 = b"".join((
        b"\x66\xb8\x10\x00\x8e\xd8\x8e\xc0",  # ds = es = flat data segment
        b"\xbf\x00\x10\x00\x00\x31\xc0\xb9\x00\x0c\x00\x00\xfc\xf3\xab",  # clear 0x1000 to 0x3fff
        b"\xc7\x05" + struct.pack("<II", 0x1000, 0x2003),  # page tables: identity mapping of the first 2 MiB
        b"\xc7\x05" + struct.pack("<II", 0x2000, 0x3003),
        b"\xc7\x05" + struct.pack("<II", 0x3000, 0x0083),
        b"\x0f\x20\xe0\x83\xc8\x20\x0f\x22\xe0",  # cr4 |= PAE
        b"\xb8\x00\x10\x00\x00\x0f\x22\xd8",  # cr3 = 0x1000
        b"\xb9\x80\x00\x00\xc0\x0f\x32\x0d\x00\x01\x00\x00\x0f\x30",  # EFER |= LME
        b"\x0f\x20\xc0\x0d\x00\x00\x00\x80\x0f\x22\xc0",  # cr0 |= PG
        b"\xea" + struct.pack("<IH", _ALIAS + code64_at, 0x18),  # jump to 64-bit code
    ))  # fmt: skip
    code64 = b"".join((
        b"\x48\xb8" + struct.pack("<Q", _PROBE_VALUE << 56 | 1),  # mov rax, value << 56 | 1
        b"\x48\xc1\xe8\x38",  # shr rax, 56
        b"\x66\xba" + struct.pack("<H", _EXIT_PORT) + b"\xee",  # out dx, al
        b"\xf4\xeb\xfd",  # hlt, forever
    ))  # fmt: skip
    image = bytearray(b"\xf4" * _SIZE)
    gdtr = struct.pack("<HI", len(gdt) - 1, _ALIAS + gdt_at)
    parts = {code16_at: code16, gdt_at: gdt, gdtr_at: gdtr, code32_at: code32, code64_at: code64}
    for offset, part in parts.items():
        image[offset : offset + len(part)] = part
    image[0xFFF0:0xFFF3] = b"\xe9\x0d\x00"  # the reset vector: jump to offset 0
    return bytes(image)


def current_boot_id() -> str:
    """Returns the kernel's id of this boot. This call blocks."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def _boot_and_binary(binary: str) -> tuple[str, str]:
    """Returns the host's boot id and a fingerprint of the QEMU binary (path, size and modification time).

    The cached result of the KVM test is valid as long as both stay the same.
    """
    boot = current_boot_id()
    path = shutil.which(binary)  # skips directories that this user can't read
    if path is None:
        return boot, binary
    stat = Path(path).stat()
    return boot, f"{path}:{stat.st_size}:{stat.st_mtime_ns}"


def _write_cache(cache: Path, data: bytes) -> None:
    cache.parent.mkdir(parents=True, exist_ok=True)
    temp = cache.with_name(cache.name + ".new")
    temp.write_bytes(data)
    temp.replace(cache)
