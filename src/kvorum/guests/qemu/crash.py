"""Builds the message about a QEMU that ended unexpectedly. Pure."""

from __future__ import annotations

import signal

OUTPUT_CHARACTERS = 400
"""How much of QEMU's last output the message contains. The guest's log has all of it."""


def sentence(vmid: int, pid: int, status: int | None, output: str) -> str:
    """Returns one line with the guest, how its QEMU ended, and QEMU's last output.

    ``status`` is like ``Popen.returncode``: an exit status, or a signal as a negative number. It is ``None``
    if an earlier daemon started QEMU, because the exit status is then unknown.
    """
    words = " / ".join(line.strip() for line in output.splitlines() if line.strip())
    said = f"its last output: {words[-OUTPUT_CHARACTERS:]}" if words else "it printed nothing"
    return f"VM {vmid}: QEMU (pid {pid}) crashed{_how(status)}; {said}"


def _how(status: int | None) -> str:
    if status is None:
        return ""
    if status >= 0:
        return f" with exit status {status}"
    try:
        name = signal.Signals(-status).name
    except ValueError:
        name = f"signal {-status}"
    hint = ", possibly killed by the kernel because memory was short" if name == "SIGKILL" else ""
    return f" by {name}{hint}"
