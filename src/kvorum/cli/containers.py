"""``pct exec``, ``pct enter`` and ``pct console``. Each replaces this process with one of LXC's programs.

So input, output, signals and the exit code pass unchanged, and a session outlives pvedaemon. For a
container on another node, that node's pvedaemon runs the program (see the module ``attach``).
``pct logs`` is here too, and asks the API.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import signal
import sys
import termios
import time
from collections.abc import Sequence
from typing import Any, NoReturn

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CommandFailure, DaemonSilent, Ended, UsageFailure
from kvorum.cli.main import local_node
from kvorum.core import lxc_commands
from kvorum.core.ids import Upid
from kvorum.core.paths import node_paths

_FOLLOW_S = 0.5
_QUOTED_LINES = 10
_STARTING_TASKS = ("vzcreate", "vzstart", "vzreboot", "vzupdateimage", "vzrevertimage")
_SWITCH_VALUES = ("0", "1", "on", "off", "yes", "no")


def with_dashes(words: list[str]) -> list[str]:
    """Returns the words of ``pct exec`` with ``--`` before the command, so that it keeps its own options."""
    has_id = False
    for index, word in enumerate(words):
        if word == "--":
            break
        if word.startswith("-") or (index and words[index - 1].startswith("-") and word in _SWITCH_VALUES):
            continue
        if has_id:
            return [*words[:index], "--", *words[index:]]
        has_id = True
    return words


def execute(node: str, vmid: str, extra_args: Sequence[str], keep_env: str = "1") -> NoReturn:
    """Run a command in a container. Raises ``CommandFailure`` if the container does not run."""
    if "PATH" in os.environ:
        os.environ["PATH"] = with_root_folders(os.environ["PATH"])
    number = _running(node, vmid)
    if node != local_node():
        _attach(node, number, {"command": list(extra_args), "keep_environment": keep_env != "0"})
    _become(lxc_commands.attach(number, extra_args, keep_environment=keep_env != "0"))


def with_root_folders(path: str) -> str:
    """Returns a search path with /sbin and /bin. Debian's lacks them, but Alpine has its programs there."""
    return ":".join([path, *(each for each in ("/sbin", "/bin") if each not in path.split(":"))])


def enter(node: str, vmid: str, keep_env: str = "1") -> NoReturn:
    """Start root's shell in a container. Raises like ``execute``."""
    execute(node, vmid, (), keep_env)


def console(node: str, vmid: str, escape: str = "^a") -> NoReturn:
    """Open a container's console. Raises like ``execute``."""
    if not re.fullmatch(r"\^?[a-z]", escape.lower()):
        raise UsageFailure(f"400 escape: '{escape}' is not a control character; write for example ^a")
    number = _running(node, vmid)
    cmode = str(_get(node, number, "config").get("cmode", "tty"))
    if node != local_node():
        _attach(node, number, {"cmode": cmode, "escape": escape.lower()})
    _become(lxc_commands.console(number, cmode, escape.lower()))


def logs(node: str, vmid: str, follow: str = "0", lines: str = "") -> str:
    """Print a container's output. Raises ``CommandFailure``."""
    client = Client(node_paths().daemon_socket)
    path = f"/kvorum/nodes/{quote(node)}/lxc/{_number(vmid)}/log"
    parameters, last = {"lines": lines} if lines else {}, "\n"
    while isinstance(answer := client.call("GET", path, parameters), dict):
        if answer["gap"]:
            print("WARN: some output is missing here, because it came too fast", file=sys.stderr)
        print(answer["text"], end="", flush=True)
        parameters, last = {"cursor": answer["cursor"]}, answer["text"][-1:] or last
        if follow != "1" or not answer["running"]:
            break
        time.sleep(_FOLLOW_S)
    if last != "\n":
        print()
    return ""


def quote_crash(client: Client, upid: str) -> None:
    """After a failed task, print the last lines of the container's log if its program has crashed.

    The task's own log can't have them, because more people may read that one.
    """
    with contextlib.suppress(CommandFailure, ValueError):
        task = Upid.parse(upid)
        if task.type not in _STARTING_TASKS:
            return
        path = f"/nodes/{quote(task.node)}/lxc/{quote(task.id)}"
        status: Any = client.call("GET", f"{path}/status/current")
        if status.get("kvorum-last-crash", {}).get("time", 0) >= task.starttime:
            log: Any = client.call("GET", f"/kvorum{path}/log", {"lines": str(_QUOTED_LINES)})
            if lines := log["text"].rpartition("-- new start --\n")[2].splitlines():
                print("Its log ends with:", *lines, sep="\n  ", file=sys.stderr)


def _number(vmid: str) -> int:
    if not (vmid.isascii() and vmid.isdigit()):
        raise UsageFailure(f"400 Parameter verification failed.\nvmid: '{vmid}' is not a whole number")
    return int(vmid)


def _running(node: str, vmid: str) -> int:
    """Returns the id of a container that runs and is not paused. Raises ``CommandFailure``."""
    number = _number(vmid)
    if os.geteuid() != 0:
        raise CommandFailure("only root can enter a container; run the command with sudo")
    try:
        status = _get(node, number, "status/current")
    except DaemonSilent:
        if node == local_node() and (lxc_commands.LXC_FOLDER / str(number) / "config").exists():
            return number
        raise
    if status.get("status") != "running":
        raise CommandFailure(f"CT {number} not running; start it with 'pct start {number}'")
    if status.get("qmpstatus") == "paused":
        if status.get("kvorum-ha-paused"):
            raise CommandFailure(f"CT {number} is {status.get('kvorum-trouble')}")
        remedy = status.get("kvorum-trouble") or f"run 'pct resume {number}' first"
        raise CommandFailure(f"CT {number} is paused; {remedy}")
    return number


def _get(node: str, vmid: int, path: str) -> dict[str, object]:
    answer = Client(node_paths().daemon_socket).call("GET", f"/nodes/{quote(node)}/lxc/{vmid}/{path}")
    return answer if isinstance(answer, dict) else {}


def _attach(node: str, vmid: int, request: dict[str, object]) -> NoReturn:
    from kvorum.cli.attach import attach

    request["environment"] = dict(os.environ)
    with contextlib.suppress(OSError):  # the folder was deleted
        request["folder"] = os.getcwd()  # noqa: PTH109
    raise Ended(attach(Client(node_paths().daemon_socket), node, vmid, request))


def _leave_terminal() -> None:
    """Give up the controlling terminal, which the container could read and type into through /dev/tty."""
    hang_up = signal.signal(signal.SIGHUP, signal.SIG_IGN)  # a session's leader gets it for leaving
    with contextlib.suppress(OSError), open("/dev/tty", "rb", buffering=0) as terminal:  # noqa: PTH123
        fcntl.ioctl(terminal, termios.TIOCNOTTY)
    signal.signal(signal.SIGHUP, hang_up)


def _become(command: Sequence[str]) -> NoReturn:
    if not any(map(os.isatty, range(3))):  # otherwise, LXC gives the command a terminal of its own
        _leave_terminal()
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))  # the caller's open folders would lead out of the container
    for ignored_by_python in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(ignored_by_python, signal.SIG_DFL)
    try:
        os.execv(f"{lxc_commands.PROGRAMS}/{command[0]}", list(command))  # noqa: S606
    except OSError as error:
        raise CommandFailure(f"can't run {command[0]}: {error.strerror}; install the package lxc") from None
