"""Finds out whether KVM works on this node by running a tiny test guest.

It is not enough to check for /dev/kvm. On some machines, such as nested VMs, the device can be opened, but
guests never get past 16-bit code.

The test guest consists only of a 64 KiB firmware. The firmware switches from real mode through protected mode
to 64-bit mode, computes a value with a 64-bit shift, and writes the value to QEMU's isa-debug-exit port. A
success is cached until the host reboots, or the KVM module or QEMU changes. A failure is never cached.
"""

from __future__ import annotations

import asyncio
import shutil
import struct
import tempfile
from pathlib import Path

import msgspec

import kvorum
from kvorum.core import lenient, programs
from kvorum.core.background import cancelled_on_exit
from kvorum.core.guest_errors import StartFailed
from kvorum.core.programs import DEVNULL
from kvorum.guests.model.processor import (
    EXPANSION,
    Processor,
    expanded_features,
    expanded_vendor,
    expansion_arguments,
)
from kvorum.guests.qemu import kvm_host
from kvorum.guests.qemu.inquiry import ask

DEADLINE_S = 3.0
REPEAT_DEADLINE_S = 0.5
"""The deadline after a failed test, so that a KVM that hangs delays each start only briefly."""
BUSY_S = 10.0
"""The maximum extra time that the KVM test gets after its deadline, in case the node is just busy."""
_TEST_REMEDY = "see 'dmesg | grep -i kvm', and check the host's nested virtualization if this node is a VM"
_EXIT_PORT = 0x501
_PROBE_VALUE = 0x2A
_PROBE_STATUS = _PROBE_VALUE << 1 | 1  # QEMU, hw/misc/debugexit.c
_SIZE = 0x10000
_ALIAS = 0xF0000  # the firmware is also mapped here, below 1 MiB


class Accelerator(msgspec.Struct, frozen=True):
    """The accelerator that works on this node. If it is not KVM, two clauses say why, and what to do."""

    name: str
    reason: str = ""
    remedy: str = ""
    processor: Processor = Processor()
    """What the processor offers to guests under KVM."""
    cause: str = ""
    """A code for the reason, as in ``kvm_host``. Rare reasons have none."""


class _Cached(msgspec.Struct, frozen=True):
    boot: str
    binary: str
    result: Accelerator


class KvmTest:
    """Finds the accelerator that works at the moment. The file ``cache`` remembers a successful test."""

    def __init__(self, binary: str, cache: Path) -> None:
        self._binary = binary
        self._cache = cache
        self._lock = asyncio.Lock()
        self._failures = 0
        self._last_failure = Accelerator("tcg")

    async def find(self, load_module: bool = True) -> Accelerator:
        """Returns the accelerator to use: ``kvm`` if KVM works, else ``tcg`` with the reason.

        Calls that overlap share one run of the test guest.
        """
        failures_before = self._failures
        if obstacle := await kvm_host.prepare(load_module=load_module):
            return Accelerator("tcg", obstacle.message, obstacle.remedy, cause=obstacle.code)
        async with self._lock:
            boot, version = await asyncio.to_thread(_boot_and_binary, self._binary)
            version += f":{kvm_host.device_identity()}:{kvorum.__version__}"
            cached = await asyncio.to_thread(lenient.from_json_file, self._cache, _Cached)
            if cached and (cached.boot, cached.binary, cached.result.name) == (boot, version, "kvm"):
                return cached.result
            if self._failures > failures_before:
                return self._last_failure
            result = await probe(self._binary, "kvm", REPEAT_DEADLINE_S if self._failures else DEADLINE_S)
            if result.name == "kvm":
                result = await _with_processor(self._binary)
            if result.name == "kvm":
                data = msgspec.json.encode(_Cached(boot, version, result))
                await asyncio.to_thread(_write_cache, self._cache, data)
            else:
                self._failures, self._last_failure = self._failures + 1, result
            return result


async def _with_processor(binary: str) -> Accelerator:
    """Returns ``kvm`` with what the processor offers, or ``tcg`` if QEMU can't tell that."""
    try:
        answers = await ask(binary, {EXPANSION: expansion_arguments("host")}, "none,accel=kvm")
    except StartFailed as error:
        return Accelerator("tcg", str(error), _TEST_REMEDY)
    if EXPANSION not in answers.results:
        return Accelerator(
            "tcg", f"KVM does not list the processor's features: {answers.errors}", _TEST_REMEDY
        )
    model, bits = answers.results[EXPANSION], await asyncio.to_thread(kvm_host.address_bits)
    return Accelerator("kvm", processor=Processor(expanded_features(model), bits, expanded_vendor(model)))


async def probe(binary: str, accelerator: str = "kvm", deadline_s: float = DEADLINE_S) -> Accelerator:
    """Test an accelerator by running a tiny guest with it.

    Returns that accelerator if it works, or else ``tcg`` and the reason for the failure. The guest has
    ``deadline_s`` seconds to finish. On a busy node, a KVM guest gets up to ``BUSY_S`` seconds more.
    """
    with tempfile.NamedTemporaryFile(prefix="kvorum-probe-") as file:
        file.write(firmware())
        file.flush()
        command = [
            *(binary, "-machine", "pc", "-accel", accelerator, "-m", "16", "-nodefaults"),
            *("-no-user-config", "-display", "none", "-no-reboot", "-bios", file.name),
            *("-device", f"isa-debug-exit,iobase={hex(_EXIT_PORT)},iosize=1"),
        ]
        kvm_test = asyncio.create_task(programs.run(command, None, stdout=DEVNULL))
        async with cancelled_on_exit(kvm_test):
            await asyncio.wait({kvm_test}, timeout=deadline_s)
            if not kvm_test.done() and accelerator == "kvm":
                await _wait_while_busy(binary, kvm_test)
            if not kvm_test.done():
                return Accelerator(
                    "tcg", "KVM could not start a guest in 64-bit mode", _TEST_REMEDY, cause="test-hangs"
                )
    try:
        result = kvm_test.result()
    except OSError as error:
        return Accelerator("tcg", f"'{binary}' can't be run: {error.strerror}", "install qemu-system-x86")
    if result.status == _PROBE_STATUS:
        return Accelerator(accelerator)
    detail = result.last_line or f"status {result.status}"
    return Accelerator("tcg", f"KVM does not work: {detail}", _TEST_REMEDY, cause="test-fails")


async def _wait_while_busy(binary: str, kvm_test: asyncio.Task[programs.Result]) -> None:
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
    # Each descriptor has its accessed bit set. The processor would otherwise set the bit when it loads the
    # segment, and KVM repeats that write to the read-only firmware forever.
    gdt = struct.pack("<4Q", 0, 0x00CF9B000000FFFF, 0x00CF93000000FFFF, 0x00AF9B000000FFFF)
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


def _boot_and_binary(binary: str) -> tuple[str, str]:
    """Returns the host's boot id and a fingerprint of the QEMU binary (path, size and modification time).

    The cached result of the KVM test is valid as long as both stay the same.
    """
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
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
