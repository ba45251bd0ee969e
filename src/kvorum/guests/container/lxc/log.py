"""Reads from LXC's log why a container did not start, or how it has ended. Does no I/O."""

from __future__ import annotations

import re
import signal

from kvorum.core.plain_text import visible

_ERROR = re.compile(r"^lxc-start \S+ \S+ ERROR +\S+ - \S+ - (.*)$", re.MULTILINE)
_ROOT = re.compile(r"/usr/lib/[-\w]+/lxc/rootfs(?=/)")
"""Where LXC assembles the container's mounts."""
_CONSEQUENCES = (
    "Failed to setup container",
    "Failed to spawn container",
    "An error occurred in another process",
    "The container failed to start",
    "To get more details",
    "Additional information can be obtained",
    "Failed to create lxc_container",
    "Failed to load rcfile",
    "No container config specified",
    "Failed to load bpf program",
)
_ENDED = re.compile(r"Child <\d+> ended on (?:error \((?P<status>\d+)\)|signal [^(]*\((?P<signal>\d+)\))")
_HALT_AND_REBOOT = (signal.SIGINT, signal.SIGHUP)
"""The kernel reports with these signals that a container has called reboot(2)."""
_QUOTED_ERRORS = 3


def has_started(log: str) -> bool:
    """Returns whether LXC has executed the container's first process."""
    return ' - Started "' in log


def reason(log: str) -> str:
    """Returns LXC's last errors, without those that only follow from them; "" if there are none."""
    errors = (_ROOT.sub("", text).replace('" onto "', '" on "') for text in _ERROR.findall(log))
    causes = dict.fromkeys(text.strip() for text in errors if not any(c in text for c in _CONSEQUENCES))
    return visible("; ".join(list(causes)[-_QUOTED_ERRORS:]))


def exit_status(log: str) -> int | None:
    """Returns how the first process has failed, like ``Popen.returncode``. ``None`` means unknown."""
    if ended := _ENDED.search(log):
        return int(ended["status"]) if ended["status"] else -int(ended["signal"])
    return None


def crash(log: str) -> str:
    """Returns how a container that has started came to a bad end, or "" after an orderly end."""
    if (status := exit_status(log)) is not None:
        if status >= 0:
            return f"its first process ended with the status {status}"
        if (number := -status) in _HALT_AND_REBOOT:
            return ""
        hint = "; it may have run out of memory, see 'journalctl -k'" if number == signal.SIGKILL else ""
        return f"its first process was killed by signal {number}{hint}"
    return "" if "post-stop" in log else "LXC's monitor process (lxc-start) was killed"
