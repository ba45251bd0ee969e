from __future__ import annotations

import subprocess
import sys

_GROWS = """
from kvorum.core import malloc_trim
kept = [bytearray(1000) for _ in range(100_000)]
last = kept[-1]
grown = malloc_trim.resident_bytes()
del kept
malloc_trim.release_free_memory()
print(grown - malloc_trim.resident_bytes())
"""


def test_free_memory_between_used_pages_returns_to_the_kernel() -> None:
    done = subprocess.run(
        [sys.executable, "-c", _GROWS], capture_output=True, text=True, timeout=60, check=True
    )
    assert int(done.stdout) > 80_000_000
