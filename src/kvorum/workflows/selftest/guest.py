"""Defines the test VM's program, a boot sector that needs no download and no operating system. Does no I/O.

At its boot, the program reads a ring of numbers from its disk. Then it counts on from the highest, and writes
each number into the ring and flushes it, up to 18 times a second. Before every eighth number, it sends 16
writes and trims at once, all over the disk. The power button switches the VM off.

The BIOS can't do that, so the program drives virtio-scsi itself, with requests that it loads from the disk.
It uses the legacy interface of the specification "Virtual I/O Device (VIRTIO) 1.1".
"""

from __future__ import annotations

import re
import struct
from collections.abc import Sequence

import msgspec

SLOTS = 256
"""The number N is in the block ``1 + N % SLOTS``. A block has 4 KiB."""
DISK_BYTES = 34 << 20
"""The disk is small, because some storages allocate all of it. The VM fills less than 5 MiB."""
DUMP = f"xp /{2 + SLOTS}wx 0x7000"
"""The monitor command that prints ``_READY``, the last flushed number, and the ring as the boot found it."""
_READY = 0x74736574
_DATA, _REQUESTS, _ANSWER, _DESCRIPTORS = 0x1000, 0x8000, 0x9F00, 0xA000
_WRITE, _FLUSH, _UNMAP = 0x2A, 0x35, 0x42
_HAS_NEXT, _DEVICE_WRITES = 1, 2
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
e8e800             scan:  call read           # 8 slots, because single reads would delay a failover
be0080                    mov si, 0x8000
668b04             slot:  mov eax, [si]
66ab                      stosd
6639e8                    cmp eax, ebp
660f47e8                  cmova ebp, eax
81c60010                  add si, 0x1000
73ee                      jnc slot
80c308                    add bl, 8
75e3                      jnz scan
e8cb00                    call read           # the queue
b802b1                    mov ax, 0xb102      # ask the BIOS for the SCSI controller
b90410                    mov cx, 0x1004
baf41a                    mov dx, 0x1af4
31f6                      xor si, si
cd1a                      int 0x1a
b809b1                    mov ax, 0xb109      # and for its first port, plus 1
bf1000                    mov di, 0x10
cd1a                      int 0x1a
89cf                      mov di, cx
8d5511                    lea dx, [di + 17]   # reset the controller
6631c0                    xor eax, eax
ee                        out dx, al
8d550d                    lea dx, [di + 13]   # its queue 2
b002                      mov al, 2
ef                        out dx, ax
8d5507                    lea dx, [di + 7]    # is in page 10
b00a                      mov al, 10
66ef                      out dx, eax
8d550b                    lea dx, [di + 11]   # and has 256 to 1024 descriptors, depending on QEMU
ed                        in ax, dx
6bf010                    imul si, ax, 16
81c600a0                  add si, 0xa000      # the available ring follows them
fe04                      inc byte ptr [si]   # no interrupts
48                        dec ax
a3f07d                    mov [0x7df0], ax
8d5511                    lea dx, [di + 17]   # the driver is ready
b007                      mov al, 7
ee                        out dx, al
e85400                    call flush          # the first answer only announces the reset
6645               count: inc ebp
66892e0010                mov [0x1000], ebp
f7c50700                  test bp, 7
750c                      jnz ring
6bc502                    imul ax, bp, 2      # the next 16 of the 64 scattered requests
83e030                    and ax, 48
b91000                    mov cx, 16
e84100                    call send
89e8               ring:  mov ax, bp
b400                      mov ah, 0
40                        inc ax
c1e003                    shl ax, 3
86e0                      xchg al, ah
a31798                    mov [0x9817], ax    # the sector of request 64
b84000                    mov ax, 64
e82b00                    call one
751d                      jnz off
e82300                    call flush
7518                      jnz off
66892e0470                mov [0x7004], ebp
66c706007074657374        mov dword ptr [0x7000], 0x74736574
f4                        hlt                 # wait for the timer's tick
ba0006                    mov dx, 0x600       # was the power button pressed?
ed                        in ax, dx
f6c401                    test ah, 1
74b5                      jz count
ba0406             off:   mov dx, 0x604
b80020                    mov ax, 0x2000
ef                        out dx, ax
ebf7                      jmp off
b84100             flush: mov ax, 65
b90100             one:   mov cx, 1
8b5c02             send:  mov bx, [si + 2]    # offer cx requests, from the number ax on
231ef07d                  and bx, [0x7df0]
01db                      add bx, bx
6bd003                    imul dx, ax, 3
895004                    mov [si + bx + 4], dx
ff4402                    inc word ptr [si + 2]
40                        inc ax
e2eb                      loop send
8d550f                    lea dx, [di + 15]   # notify the controller
b80200                    mov ax, 2
ef                        out dx, ax
8b4402                    mov ax, [si + 2]
f390               busy:  pause
3b840210                  cmp ax, [si + 4098] # the used ring is in the next page
75f8                      jne busy
3b0e0a9f                  cmp cx, [0x9f0a]    # the last answer's status
c3                        ret
6660               read:  pushad              # have the BIOS read the next 32 KiB to 0x8000
bee07d                    mov si, 0x7de0
b442                      mov ah, 0x42
b280                      mov dl, 0x80
cd13                      int 0x13
72b8                      jc off
8306e87d40                add word ptr [0x7de8], 64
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


def image() -> bytes:
    """Returns the first bytes of the VM's disk. The rest is empty."""
    code = bytes.fromhex("".join(line.split()[0] for line in _LISTING.strip().splitlines()))
    first_read = struct.pack("<HHIQ", 16, 64, _REQUESTS, 8)  # the BIOS's disk address packet
    boot_sector = (code.ljust(0x1E0, b"\0") + first_read).ljust(510, b"\0") + b"\x55\xaa"
    return boot_sector.ljust(4096 * (1 + SLOTS), b"\0") + _queue()


def _queue() -> bytes:
    """Returns the memory from ``_REQUESTS`` on: 64 scattered requests, the ring's write, and a flush."""
    sectors = [4096 + 1024 * (27 * number % 64) for number in range(64)]
    scattered = [(_WRITE, sectors[at]) if at % 8 else (_UNMAP, sectors[at - 17]) for at in range(64)]
    memory = bytearray(_DESCRIPTORS + 4096)
    for number, (command, sector) in enumerate([*scattered, (_WRITE, 0), (_FLUSH, 0)]):
        request = _REQUESTS + 96 * number
        buffers, length = [(request, 51, _HAS_NEXT)], 0
        if command == _WRITE:
            buffers.append((_DATA, 4096, _HAS_NEXT))
            length = 8
        elif command == _UNMAP:
            struct.pack_into(">HH4xQI", memory, request + 64, 22, 16, sector, 128)  # a list with one range
            buffers.append((request + 64, 24, _HAS_NEXT))
            sector, length = 0, 24
        struct.pack_into(">B7xQ3xBxIxH", memory, request, 1, number, command, sector, length)
        for index, buffer in enumerate([*buffers, (_ANSWER, 108, _DEVICE_WRITES)], 3 * number):
            struct.pack_into("<QIHH", memory, _DESCRIPTORS + 16 * index, *buffer, index + 1)
    return bytes(memory[_REQUESTS:])


def parse(dump: str) -> Count | None:
    """Returns the count in the output of ``DUMP``, or ``None`` before the VM's first write."""
    words = [int(word, 16) for word in re.findall(r" 0x(\w+)", dump)]
    return Count(words[1], tuple(words[2:])) if len(words) == 2 + SLOTS and words[0] == _READY else None


def lost(flushed: int, found: Sequence[int]) -> int:
    """Returns how many of the numbers up to ``flushed`` are neither in the ring nor overwritten."""
    valid = [number if number % SLOTS == slot else 0 for slot, number in enumerate(found)]
    return sum(valid[number % SLOTS] < number for number in range(1, flushed + 1))
