"""Makes a file that refuses every write, even root's."""

import fcntl
import os
from pathlib import Path
from typing import IO

from kvorum.core import linux

# Not every build of Python has these names.
MFD_ALLOW_SEALING, F_ADD_SEALS, F_SEAL_WRITE = 2, 1033, 8


def sealed_file(folder: Path, size_bytes: int) -> IO[bytes]:
    """Stands in for the scratch file of a point in time."""
    descriptor = linux.memfd_create("full", MFD_ALLOW_SEALING)
    os.truncate(descriptor, size_bytes)
    fcntl.fcntl(descriptor, F_ADD_SEALS, F_SEAL_WRITE)
    return os.fdopen(descriptor, "rb", buffering=0)
