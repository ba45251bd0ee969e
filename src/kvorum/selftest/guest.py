"""Defines the test VM's program, a boot sector that needs no download and no operating system. Does no I/O.

At its boot, the program reads a ring of numbers from its disk. Then it counts on from the highest, and writes
each number into the ring, up to 18 times a second. The BIOS uses the disk without a write cache, so QEMU
flushes each write before it completes. The power button and a disk error switch the VM off.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

SLOTS = 256
"""The number N is in the block ``1 + N % SLOTS``. A block has 4 KiB."""
DISK_BYTES = 4 << 20
DUMP = f"xp /{2 + SLOTS}wx 0x7000"
"""The monitor command that prints ``_READY``, the last flushed number, and the ring as the boot found it."""
_READY = 0x74736574
# The machine code, and its source for GNU as (.code16, .intel_syntax noprefix).
_LISTING = """
6631db                    xor ebx, ebx
8edb                      mov ds, bx
8ec3                      mov es, bx
8ed3                      mov ss, bx
bc0060                    mov sp, 0x6000
fb                        sti
fc                        cld
ba0206                    mov dx, 0x602       # enable ACPI's power button
b80001                    mov ax, 0x100
ef                        out dx, ax
6631ed                    xor ebp, ebp        # the highest number
bf0870                    mov di, 0x7008
b94000                    mov cx, 64
b80042             scan:  mov ax, 0x4200      # read 8 slots, because single reads would delay a failover
e84e00                    call disk
be0080                    mov si, 0x8000
668b04             slot:  mov eax, [si]
66ab                      stosd
6639e8                    cmp eax, ebp
660f47e8                  cmova ebp, eax
81c60010                  add si, 0x1000
73ee                      jnc slot
80c308                    add bl, 8
75e0                      jnz scan
b90800                    mov cx, 8
6689eb                    mov ebx, ebp
6643               count: inc ebx
66891e0080                mov [0x8000], ebx
b80043                    mov ax, 0x4300      # write
e82100                    call disk
66891e0470                mov [0x7004], ebx
66c706007074657374        mov dword ptr [0x7000], 0x74736574
f4                        hlt                 # wait for the timer's tick
ba0006                    mov dx, 0x600       # was the power button pressed?
ed                        in ax, dx
f6c401                    test ah, 1
74db                      jz count
ba0406             off:   mov dx, 0x604
b80020                    mov ax, 0x2000
ef                        out dx, ax
ebf7                      jmp off
6660               disk:  pushad              # call the BIOS's function ah for cx sectors from the slot bl on
660fb6db                  movzx ebx, bl
43                        inc bx
c1e303                    shl bx, 3
1e                        push ds
1e                        push ds
6653                      push ebx
1e                        push ds
680080                    push 0x8000
51                        push cx
6a10                      push 16             # the stack now has the disk address packet
89e6                      mov si, sp
b280                      mov dl, 0x80
cd13                      int 0x13
72da                      jc off
83c410                    add sp, 16
6661                      popad
c3                        ret
"""


class Count(msgspec.Struct, frozen=True):
    """What a running test VM says about itself."""

    flushed: int
    """The last number whose write has completed."""
    found: tuple[int, ...]
    """The ring at the boot."""
    write_ms: float = 0.0
    """The mean time of a flushed write."""
    has_kvm: bool = False


def boot_sector() -> bytes:
    """Returns the first bytes of the VM's disk. The rest is empty."""
    code = bytes.fromhex("".join(line.split()[0] for line in _LISTING.strip().splitlines()))
    return code.ljust(510, b"\0") + b"\x55\xaa"


def parse(dump: str) -> Count | None:
    """Returns the count in the output of ``DUMP``, or ``None`` before the VM's first write."""
    words = [int(word, 16) for word in re.findall(r" 0x(\w+)", dump)]
    return Count(words[1], tuple(words[2:])) if len(words) == 2 + SLOTS and words[0] == _READY else None


def lost(flushed: int, found: Sequence[int]) -> int:
    """Returns how many of the numbers up to ``flushed`` are neither in the ring nor overwritten."""
    valid = [number if number % SLOTS == slot else 0 for slot, number in enumerate(found)]
    return sum(valid[number % SLOTS] < number for number in range(1, flushed + 1))
