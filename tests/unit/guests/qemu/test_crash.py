"""Tests that a crash is logged as one line with QEMU's exit status and last output."""

from __future__ import annotations

import pytest

from kvorum.guests.qemu.crash import OUTPUT_CHARACTERS, crash_message


@pytest.mark.parametrize(
    ("status", "output", "expected"),
    [
        (None, "", "VM 100: QEMU (pid 7) crashed; it printed nothing"),
        (-9, "",
         ("VM 100: QEMU (pid 7) crashed by SIGKILL, possibly killed by the kernel "
                     "because memory was short; it printed nothing")),
        (-6, "a\n\n b: assertion failed\n",
         "VM 100: QEMU (pid 7) crashed by SIGABRT; its last output: a / b: assertion failed"),
        (1, "no", "VM 100: QEMU (pid 7) crashed with exit status 1; its last output: no"),
        (-99, "no", "VM 100: QEMU (pid 7) crashed by signal 99; its last output: no"),
    ],
)  # fmt: skip
def test_the_crash_line_shows_how_qemu_ended(status: int | None, output: str, expected: str) -> None:
    assert crash_message(100, 7, status, output) == expected


def test_only_the_end_of_a_long_output_is_shown() -> None:
    line = crash_message(100, 7, -6, "x" * 4000 + "\nthe reason")
    assert line.endswith("the reason") and len(line) < OUTPUT_CHARACTERS + 100
