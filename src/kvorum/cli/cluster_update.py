"""Runs the commands that start, continue or follow the cluster's update.

The update runs in the cluster, not in the command. So Ctrl-C, a closed terminal and the reboot of this node
end only the command's output.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Mapping
from typing import Any

from kvorum.cli.arguments import Presentation
from kvorum.cli.ask import require_yes
from kvorum.cli.client import Client
from kvorum.cli.failures import CommandFailure, DaemonSilent, UsageFailure
from kvorum.cli.follow import FAILED, INTERRUPTED, OK, follow
from kvorum.cli.output.cluster_update import log_line, plan

PATH = "/kvorum/cluster/update"
POLL_S = 1.0
DAEMON_RESTART_S = 300.0
"""How long the command waits for pvedaemon, which an update restarts."""
_ELSEWHERE = "The update goes on; 'pvecm upgrade status --follow' shows it on any node."
_STEER = "run 'pvecm upgrade continue' or 'pvecm upgrade cancel'"
_UNDER_WAY = {"running": "'pvecm upgrade status --follow' shows it", "paused": _STEER, "stopped": _STEER}

Parameters = dict[str, str | list[str]]


def run(client: Client, command: str, parameters: Parameters) -> int | None:
    """Run a command such as ``upgrade start``. Returns ``None`` for one that is a plain call of the API."""
    if command == "upgrade start":
        return start(client, parameters)
    if command == "upgrade continue":
        return resume(client, parameters)
    return follow_update(client) if parameters.pop("follow", "0") == "1" else None


def start(client: Client, parameters: Parameters, read: Callable[[str], str] | None = None) -> int:
    """Refresh the lists, show the plan, ask, start the update and follow it. Returns the exit status."""
    is_confirmed, detaches = parameters.pop("yes", "0") == "1", parameters.pop("detach", "0") == "1"
    latest: Any = client.call("GET", PATH)
    if (state := latest.get("state")) in _UNDER_WAY:
        raise CommandFailure(
            f"an update of the cluster is under way already, and is {state}; {_UNDER_WAY[state]}"
        )
    if not is_confirmed and read is None and not sys.stdin.isatty():
        raise UsageFailure("there is no terminal to ask at; confirm the plan in advance with --yes")
    if (package := parameters.pop("package", None)) is not None and (
        status := follow(client, str(client.call("POST", f"{PATH}/package", {"package": package})))
    ):
        return status
    if parameters.pop("refresh", "1") == "1" and follow(client, str(client.call("POST", f"{PATH}/refresh"))):
        raise CommandFailure("nothing was changed; to go on with the lists as they are, add --refresh 0")
    choices: Parameters = {name: parameters[name] for name in ("reboot", "immovable") if name in parameters}
    answer: Any = client.call("GET", f"{PATH}/plan", choices)
    print(plan(answer, Presentation()), end="", flush=True)
    if answer["obstacles"]:
        raise CommandFailure("nothing was changed")
    if all("skipped" in node for node in answer["nodes"]):
        return OK
    if not is_confirmed:
        require_yes("Update the cluster now (yes/no)? ", read or input)
    client.call("POST", PATH, {"digest": answer["digest"], **parameters})
    return OK if detaches else follow_update(client)


def resume(client: Client, parameters: Parameters) -> int:
    """Continue the update and follow it. Returns the exit status."""
    answer: Any = client.call("POST", f"{PATH}/continue")
    return OK if parameters.get("detach") == "1" else follow_update(client, after=answer["log"][-1]["n"] - 1)


def follow_update(client: Client, after: int = 0, sleep: Callable[[float], None] = time.sleep) -> int:
    """Print the log's lines after the number ``after`` while the update runs. Returns 0 if it is done."""
    try:
        while True:
            progress = _progress(client, sleep)
            if "state" not in progress:
                raise CommandFailure("the cluster has had no update yet")
            for line in progress["log"]:
                if line["n"] > after:
                    print(log_line(line), flush=True)
                    after = line["n"]
            if progress["state"] == "done":
                return OK
            if progress["state"] != "running":
                print(f"The update is {progress['state']}.", file=sys.stderr)
                return FAILED
            sleep(POLL_S)
    except KeyboardInterrupt:
        print(_ELSEWHERE, file=sys.stderr)
        return INTERRUPTED


def _progress(client: Client, sleep: Callable[[float], None]) -> Mapping[str, Any]:
    for _ in range(round(DAEMON_RESTART_S / POLL_S)):
        try:
            answer: Any = client.call("GET", PATH)
        except DaemonSilent:
            sleep(POLL_S)
        else:
            return dict(answer)
    raise DaemonSilent(f"pvedaemon on this node does not answer. {_ELSEWHERE}")
