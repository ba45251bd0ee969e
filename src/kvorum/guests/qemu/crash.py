"""Builds the message about a QEMU that ended unexpectedly. Does no I/O."""

from __future__ import annotations

import signal

OUTPUT_CHARACTERS = 400
"""How many characters of QEMU's last output a crash message quotes. The guest's log has the rest."""
_HARMLESS = "doesn't provide information about the block size"
"""Part of a warning that QEMU prints whenever a synchronous replica joins."""


def crash_message(vmid: int, pid: int, status: int | None, output: str) -> str:
    """Returns a one-line crash message that names the guest, says how QEMU ended, and quotes its output.

    ``status`` is like ``Popen.returncode``: an exit status, or a signal as a negative number. It is ``None``
    if the daemon was restarted after it started QEMU, because the exit status is then unknown.
    """
    lines = (line for line in output.splitlines() if _HARMLESS not in line)
    one_line = " / ".join(line.strip() for line in lines if line.strip())
    quote = f"its last output: {one_line[-OUTPUT_CHARACTERS:]}" if one_line else "it printed nothing"
    return f"VM {vmid}: QEMU (pid {pid}) crashed{_describe_exit(status)}; {quote}"


def _describe_exit(status: int | None) -> str:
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
