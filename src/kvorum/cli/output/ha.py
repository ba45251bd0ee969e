"""The output formats of ``ha-manager`` commands. Scripts parse this output."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

from kvorum.cli.arguments import Presentation
from kvorum.cli.failures import CommandFailure
from kvorum.cli.output.formats import encode

_NO_SETTINGS = frozenset({"type", "digest", "order", "kvorum-trouble"})
_NAMES = ("sid", "rule", "group")
"""The keys that hold the name of an HA resource, rule or group.

If a row has several of these keys, the first one in this list is used.
"""


def status(value: object, presentation: Presentation) -> str:
    """``ha-manager status``: one line ``TYPE STATUS`` for each status row, such as ``quorum OK``."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    text = ""
    for row in rows:
        if row.get("type") == "full":
            text += f"full cluster state:\n{encode(row.get('full'), 'json-pretty')}"
            continue
        status = str(row.get("status"))
        if row.get("type") == "quorum" and status != "OK":
            status = f"No quorum on node '{row.get('node')}'!"
        text += f"{row.get('type')} {status}\n"
    return text


_OUTCOME_TEXTS = {
    "recover": "its HA guests start on other nodes",
    "wait": "its HA guests wait until it is back",
    "move": "its HA guests move to other nodes first",
}


def outlook(value: object, presentation: Presentation) -> str:
    """``ha-manager outlook``: for each node, what would happen to its guests if it failed."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    text = ""
    for row in rows:
        text += f"If {row['node']} fails:\n"
        if not row.get("online", True):
            text += "\tit is offline now\n"
        when = ", also at a shutdown or reboot" if row.get("shutdown_resets") else ""
        for reset in row.get("resets", ()):
            guests = f", with its guests {', '.join(map(str, reset['guests']))}" if reset["guests"] else ""
            text += f"\t{reset['node']} is reset by its watchdog{guests}{when}\n"
            if reason := reset.get("reason"):
                text += f"\t\tIt can't pause its HA guests. {reason}\n"
        for pause in row.get("pauses", ()):
            guests = f" {', '.join(map(str, pause['guests']))}" if pause["guests"] else ""
            text += f"\t{pause['node']} pauses its HA guests{guests}{when}\n"
        for guest in row["guests"]:
            where = f"starts on {guest['target']}" if guest.get("target") else "stays off"
            reason = f". {guest['reason']}" if guest.get("reason") else ""
            text += f"\t{guest['vmid']} {where}{reason}\n"
            text += _details(guest)
        if not row["guests"]:
            text += "\tno guest is running there\n"
        for guest in (guest for guest in row.get("stopped", ()) if guest.get("target")):
            text += f"\t{guest['vmid']} is off, and moves to {guest['target']}\n{_details(guest)}"
        if staying := [str(guest["vmid"]) for guest in row.get("stopped", ()) if not guest.get("target")]:
            text += f"\toff, and not available until it is back: {', '.join(staying)}\n"
        text += f"\tat a shutdown: {_OUTCOME_TEXTS[row['shutdown']]}\n"
        text += f"\tat a reboot: {_OUTCOME_TEXTS[row['reboot']]}\n"
    return text


def _details(guest: Mapping[str, Any]) -> str:
    """Returns the lines below a guest in the outlook."""
    lines = list(guest.get("remarks", ()))
    if (replica := guest.get("replica")) and replica.get("in_sync"):
        lines.insert(0, "Its replica is in sync, so it loses nothing.")
    elif replica and replica["complete"]:
        lines.insert(0, "Its replica has everything.")
    elif replica:
        point = time.strftime("%F %T", time.localtime(replica["point"]))
        lines.insert(0, f"It would lose what it wrote since {point}, which is {replica['behind']:.0f} s ago.")
    return "".join(f"\t\t{line}\n" for line in lines)


def sections(value: object, presentation: Presentation) -> str:
    """``ha-manager config``, ``groupconfig``, ``rules config``: each entry with its settings below."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    return "".join(_section(row) for row in sorted(rows, key=lambda row: str(_name(row))))


def _key(row: Mapping[str, object]) -> str:
    return next((key for key in _NAMES if key in row), "")


def _name(row: Mapping[str, object]) -> str:
    key = _key(row)
    return str(row[key]) if key == "sid" else f"{row.get('type')}: {row.get(key)}"


def _section(row: Mapping[str, object]) -> str:
    keys = sorted(row.keys() - _NO_SETTINGS - {_key(row)})
    settings = {key.removeprefix("kvorum-"): row[key] for key in keys}
    lines = [f"\t{key} {_cell(value)}\n" for key, value in settings.items() if value not in (None, "")]
    return f"{_name(row)}\n{''.join(lines)}\n"


def _cell(value: object) -> str:
    return str(int(value)) if isinstance(value, bool) else str(value)


def check_move(value: object) -> None:
    """Raise ``CommandFailure`` if a move's target has a guest that must stay apart from the moving one."""
    row = value if isinstance(value, dict) else {}
    sid, node = row.get("sid"), row.get("requested-node")
    if blocking := [str(resource.get("sid")) for resource in row.get("blocking-resources", ())]:
        raise CommandFailure(
            f"{sid} can't move to {node}: {', '.join(blocking)} is there, and a rule keeps them apart."
        )


def move(value: object, presentation: Presentation) -> str:
    """``ha-manager migrate`` and ``relocate``: lists the other guests that move along with the given one."""
    row = value if isinstance(value, dict) else {}
    node = row.get("requested-node")
    return "".join(f"{resource} moves to {node} too.\n" for resource in row.get("comigrated-resources", ()))


def problem_message(row: Mapping[str, object]) -> str:
    """Returns the problem message from a row of the HA status.

    The resource id is prepended if the message does not contain it.
    """
    message, sid = str(row["kvorum-trouble"]), str(row.get("sid", ""))
    return message if sid in message else f"{sid}: {message}"


def failover_message(sid: str, failover: Mapping[str, object]) -> str:
    """Returns the message for a guest that failed over to a replica.

    The message says how many seconds of the guest's writes were lost.
    """
    point = time.strftime("%F %T", time.localtime(int(str(failover["point"]))))
    lost_s, node = float(str(failover["lost"])), failover["node"]
    what = f"a disk on node {node}" if failover.get("damaged") else f"node {node}"
    loss = (
        f"at most the last {max(lost_s, 1):.0f} s before {what} failed are lost"
        if lost_s
        else f"no write from before the failure on node {node} is lost"
    )
    return f"{sid} continued from its replica of {point}: {loss}. No other node has a complete replica yet."
