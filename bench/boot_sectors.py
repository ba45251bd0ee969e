"""Builds boot sectors that make a guest use its disk without an operating system."""

import struct


def writing_sector(first: int, end: int, segment: int = 0x1000) -> bytes:
    """Returns a boot sector that writes the sectors from ``first`` to ``end`` in a loop, using the BIOS.

    The data comes from the memory at ``segment``. The default has only zeroes.
    """
    sector_field = struct.pack("<H", 0x7C48)
    code = b"\x31\xc0\x8e\xd8\x8e\xd0\xbc\x00\x7c"  # ds = ss = 0, sp = 7c00
    begin = len(code)
    code += b"\xb2\x80\xbe\x40\x7c\xb8\x00\x43\xcd\x13"  # the first disk, the request at 7c40: write
    code += b"\x66\x83\x06" + sector_field + b"\x40"  # advance by 64 sectors
    code += b"\x66\x81\x3e" + sector_field + struct.pack("<I", end)
    code += b"\x72" + struct.pack("b", begin - len(code) - 2)
    code += b"\x66\xc7\x06" + sector_field + struct.pack("<I", first)
    code += b"\xeb" + struct.pack("b", begin - len(code) - 2)
    request = struct.pack("<BBHHHQ", 16, 0, 64, 0, segment, first)
    return (code.ljust(0x40, b"\0") + request).ljust(510, b"\0") + b"\x55\xaa"


def mixed_sector(sectors: int, requests: int = 8) -> bytes:
    """Returns a boot sector that alternately reads and writes 32 sectors at random offsets.

    The code uses only the first ``sectors`` sectors of the disk. The BIOS clock ticks 18.2 times a second,
    and after each tick the code reads or writes ``requests`` times.
    """
    code = bytes.fromhex(
        "31c08ed88ed0bc007c"  # ds = ss = 0, sp = 7c00
        f"fbf4b9{requests:02x}00"  # wait for a tick; for each request:
        "51666906847c6d4ec641660539300000"  # a random number from the last one (7c84)
        "66a3847c66c1e8086625e0ffff00"  # a multiple of 32
        "6631d266f736887c668916787c"  # modulo the sectors (7c88): the request's first sector
        "b442f6c1017402fec430c0"  # read or write
        "b280be707ccd1359e2c0ebb9"  # the first disk, the request at 7c70
    )
    request = struct.pack("<BBHHHQ", 16, 0, 32, 0, 0x1000, 0)
    data = code.ljust(0x70, b"\0") + request + bytes(4) + struct.pack("<II", 1, sectors // 32 * 32)
    return data.ljust(510, b"\0") + b"\x55\xaa"
