"""Lets the real swtpm keep a secret in an NV index. The commands are those of the TPM 2.0 Library, part 3."""

from __future__ import annotations

import shutil
import socket
import struct
import subprocess
from pathlib import Path

SECRET = b"the key of BitLocker"
OWNER, INDEX = 0x40000001, 0x01500016
DEFINE, WRITE, READ = 0x12A, 0x137, 0x14E


def ask_tpm(state: Path, *commands: tuple[int, tuple[int, ...], bytes]) -> bytes:
    """Send commands with the owner's empty password to a TPM with this state. Returns the last answer."""
    ours, theirs = socket.socketpair()
    argv = ["swtpm", "chardev", "--tpm2", "--tpmstate", f"backend-uri=file://{state}"]
    argv += ["--fd", str(theirs.fileno()), "--flags", "not-need-init,startup-clear"]
    with ours, theirs, subprocess.Popen(argv, pass_fds=[theirs.fileno()]) as swtpm:
        try:
            ours.settimeout(60)
            for code, handles, parameters in commands:
                body = struct.pack(f">{len(handles)}III5x", *handles, 9, 0x40000009) + parameters
                ours.sendall(struct.pack(">HII", 0x8002, 10 + len(body), code) + body)
                answer = ours.recv(4096)
                assert answer[6:10] == bytes(4), f"the TPM refuses command {code:#x}: {answer.hex()}"
        finally:
            swtpm.kill()
    return answer


def secret_at(path: Path, folder: Path) -> bytes:
    copy = shutil.copyfile(path, folder / "copy")
    return ask_tpm(copy, (READ, (OWNER, INDEX), struct.pack(">HH", len(SECRET), 0)))[16:][: len(SECRET)]


def state_with_secret(path: Path) -> bytes:
    """Returns the content of a TPM's volume. ``path`` is a new file for swtpm."""
    public = struct.pack(">HHIHIHH", 0, 14, INDEX, 0x0B, 0x20002, 0, len(SECRET))
    data = struct.pack(">H", len(SECRET)) + SECRET + bytes(2)
    ask_tpm(path, (DEFINE, (OWNER,), public), (WRITE, (OWNER, INDEX), data))
    return path.read_bytes().ljust(4 << 20, b"\0")
