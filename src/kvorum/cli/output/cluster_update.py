"""Prints the plan and the progress of the cluster's update."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from typing import Any

from kvorum.cli.arguments import Presentation

SHOWN_LINES = 10
_REBOOTS = {
    "yes": "a reboot",
    "likely": "probably a reboot",
    "unlikely": "probably no reboot",
    "no": "no reboot",
}
_FATES = {
    "shutdown": "is off during a reboot",
    "stays": "keeps running there",
    "blocks": "can't move",
}
_PHASES = {
    "empty": "being emptied",
    "install": "installing",
    "reboot": "rebooting if needed",
    "verify": "being checked",
    "return": "getting its guests back",
}
_UNSURE = "No updates are known; 'pvecm upgrade refresh' refreshes the package lists."
_HINTS = {
    "immovable": "Mend that, or choose '--immovable shutdown' or '--immovable skip'.",
    "overload": "Free some memory there, or choose '--immovable skip'.",
}


def plan(answer: Any, presentation: Presentation) -> str:
    """Returns the nodes in their order, each with its guests, and then what stands in the way."""
    lines = [line for number, node in enumerate(answer["nodes"], 1) for line in _node(number, node)]
    if package := answer.get("package"):
        lines.append(
            f"Kvorum {package['version']} comes from a package file on {', '.join(package['nodes'])}."
        )
        lines.append(f"\tSHA-256: {package['sha256']}")
    lines += [f"WARN: {remark['message']}" for remark in answer["warnings"]]
    if answer["obstacles"]:
        lines += ["The update can't start:", *(f"\t{remark['message']}" for remark in answer["obstacles"])]
        lines += dict.fromkeys(_HINTS[one["code"]] for one in answer["obstacles"] if one["code"] in _HINTS)
    elif all("skipped" in node for node in answer["nodes"]):
        is_unsure = any(node["skipped"]["code"] == "none-listed" for node in answer["nodes"])
        lines.append(_UNSURE if is_unsure else "There is nothing to update.")
    return "".join(f"{line}\n" for line in lines)


def _node(number: int, node: Mapping[str, Any]) -> Iterator[str]:
    if "skipped" in node:
        yield f"Skipped: {node['skipped']['message']}"
        return
    updates = f"{node['updates']} update{'s' * (node['updates'] != 1)}"
    if node.get("updates_unknown"):
        updates = "updates unknown"
    quorum = "quorum holds" if node["quorate"] else "quorum is lost"
    yield f"{number}. {node['node']}: {updates}, {_REBOOTS[node['reboot']]}; {quorum} without it"
    for guest in node["guests"]:
        if guest["fate"] != "moves":
            yield f"\t{guest['vmid']} {_FATES[guest['fate']]}: {guest['reason']}"
            continue
        copied = f", copying {guest['copied'] / (1 << 30):.3g} GiB of disks" if guest["copied"] else ""
        yield f"\t{guest['vmid']} moves to {guest['target']}{' by HA' * bool(guest['ha'])}{copied}"


def status(answer: Any, presentation: Presentation) -> str:
    """Returns the update's state, each node's phase, and the end of the log."""
    if "state" not in answer:
        return "The cluster has had no update yet.\n"
    started = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(answer["started"]))
    lines = [f"The update that {answer['user']} started at {started} is {answer['state']}."]
    lines += [f"\t{node['node']}: {_PHASES.get(node['phase'], node['phase'])}" for node in answer["nodes"]]
    lines += map(log_line, answer["log"][-SHOWN_LINES - len(answer["left"]) :])
    if "upid" in answer:
        lines.append(
            f"The step's own log: pvenode task log {answer['upid']} --node {answer['upid'].split(':')[1]}"
        )
    return "".join(f"{line}\n" for line in lines)


def outcome(answer: Any, presentation: Presentation) -> str:
    """Returns what a pause or a cancellation has done."""
    return "".join(f"{line}\n" for line in (answer["message"], *answer["left"]))


def log_line(line: Mapping[str, Any]) -> str:
    """Returns a line of the log with its time."""
    return f"{time.strftime('%H:%M:%S', time.localtime(line['time']))} {line['text']}"
