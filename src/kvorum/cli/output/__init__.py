"""Prints the results of commands. Each format is a pure function, which is imported when it is needed."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from importlib import import_module

from kvorum.cli.arguments import Presentation
from kvorum.cli.table import Entry

Printer = Callable[[object, Presentation], str]

_PRINTERS = {
    "pct leftovers": "guests:leftovers",
    "pct list": "guests:containers",
    "qm list": "guests:listing",
    "qm status": "guests:status",
    "qm config": "guests:config",
    "qm pending": "guests:pending",
    "qm guest cmd": "guests:agent",
    "qm guest exec": "guests:agent",
    "qm guest exec-status": "guests:agent",
    "qm showcmd": "guests:command_line",
    "pct listsnapshot": "guests:snapshots",
    "qm listsnapshot": "guests:snapshots",
    "qm disk leftovers": "guests:leftovers",
    "qm images list": "storages:vm_images",
    "pct df": "storages:container_space",
    "pveam available": "storages:available_templates",
    "pveam list": "storages:templates",
    "pvesm add": "plain:nothing",
    "pvesm alloc": "storages:allocated",
    "pvesm scan cifs": "storages:scanned",
    "pvesm scan nfs": "storages:scanned",
    "pvesm scan zfs": "storages:scanned",
    "pvesm set": "plain:nothing",
    "pvesm status": "storages:status",
    "storage status": "storages:status",
    "pvesm list": "storages:content",
    "storage content": "storages:content",
    "config history": "history:rows",
    "config content": "history:content",
    "config diff": "history:diff",
    "pvecm changes": "history:changes",
    "join token": "join_token:made",
    "pvesr copies": "jobs:copies",
    "pvesr list": "jobs:replications",
    "pvecm notifications status": "jobs:notification_status",
    "pvesr read": "jobs:pretty",
    "pvesr status": "jobs:replication_status",
    "ha-manager status": "ha:status",
    "ha-manager outlook": "ha:outlook",
    "ha-manager config": "ha:sections",
    "ha-manager groupconfig": "ha:sections",
    "ha-manager rules config": "ha:sections",
    "ha-manager add": "plain:nothing",
    "ha-manager crm-command migrate": "ha:move",
    "ha-manager crm-command relocate": "ha:move",
    "files": "files:listing",
    "firewall status": "firewall:status",
    "link status": "links:status",
    "networks": "networks:listing",
    "new network": "networks:created",
    "snapshot jobs": "jobs:snapshot_jobs",
    "forwards": "networks:forwards",
    "new forward": "networks:forward_added",
    "permissions": "access:permissions",
    "problems": "problems:listing",
    "pvecm protect-plan": "protect:plan",
    "pvecm upgrade plan": "cluster_update:plan",
    "pvecm upgrade status": "cluster_update:status",
    "pvecm upgrade pause": "cluster_update:outcome",
    "pvecm upgrade cancel": "cluster_update:outcome",
    "pvecm guests": "protection:guests",
    "pvecm protection": "protection:listing",
    "pvecm selftest-report": "plain:text_field",
    "pvecm delnode": "plain:nothing",
    "pvecm keys renew": "plain:without_warnings",
    "acme plugins": "plain:acme_plugins",
    "pvenode cert info": "plain:certificates",
    "pvenode updates list": "updates:listing",
    "pvenode updates status": "updates:status",
    "pvenode task status": "boxes:table",
    "pveum ticket": "access:ticket",
    "pveum user token add": "boxes:table",
    "pveum user token modify": "boxes:table",
    "timeline": "timeline:listing",
    "task log": "plain:log_lines",
    "text": "plain:text",
    "key value": "plain:key_value",
    "table": "boxes:table",
}
_WITH_WARNINGS = ("ha-manager add", "pvecm delnode", "pvecm keys renew")


def printer(entry: Entry) -> Printer:
    """Returns the function that formats a command's result.

    The first match wins:

    1. The function that ``_PRINTERS`` lists for the command's ``output``. For this lookup, dashes and
       underscores are replaced by spaces, so ``key-value`` finds ``key value``.
    2. The function that ``_PRINTERS`` lists for the command's name, such as ``qm list``.
    3. A table for ``pvesh``, or the generic format for all other programs.
    """
    command = f"{entry.program} {entry.name}"
    source = _PRINTERS.get(entry.output.replace("_", " ").replace("-", " ")) or _PRINTERS.get(command)
    if source is None:
        source = "boxes:table" if entry.program == "pvesh" else "plain:generic"
    module, _, function = source.partition(":")
    formatter: Printer = getattr(import_module(f"kvorum.cli.output.{module}"), function)
    return formatter


CONSOLE = "console"
"""The ``output`` of commands that open a console instead of printing a result; see ``kvorum.cli.console``."""


def known(output: str) -> bool:
    """Returns whether ``output`` names an output format that a ``Command`` may declare."""
    return output in ("", CONSOLE) or output.replace("_", " ").replace("-", " ") in _PRINTERS


def result_warnings(entry: Entry, answer: object) -> list[str]:
    """Returns warnings about guests, entries of files, failover and keys, to print after a command's result.

    Print them on stderr. Scripts expect stdout to contain only the result, such as ``status: running``.
    """
    if f"{entry.program} {entry.name}" in _WITH_WARNINGS and isinstance(answer, dict):
        return [f"WARN: {warning}" for warning in answer.get("warnings", ())]
    rows = [row for row in (answer if isinstance(answer, list) else [answer]) if isinstance(row, dict)]
    with_problems = [row for row in rows if "kvorum-trouble" in row]
    if (entry.program, entry.name) == ("ha-manager", "status"):
        from kvorum.cli.output.ha import failover_message, problem_message

        return [problem_message(row) for row in with_problems] + [
            failover_message(str(row.get("sid")), row["kvorum-failover"])
            for row in rows
            if "kvorum-failover" in row
        ]
    if entry.program == "ha-manager":
        troubles = ((row.get("rule"), str(row["kvorum-trouble"])) for row in with_problems)
        # An error in a file begins with the file's path. Any other text explains a conflict.
        return [
            text if text.startswith("ha/") else f"Rule '{rule}' has no effect: {text}"
            for rule, text in troubles
        ]
    if entry.program != "qm" or entry.name in ("list", "status"):
        return [_trouble(entry, row) for row in with_problems]
    return []


def _trouble(entry: Entry, row: Mapping[str, object]) -> str:
    """The text about HA's pause is a guest's status, and does not name the guest."""
    if not (row.get("kvorum-ha-paused") and "vmid" in row):
        return str(row["kvorum-trouble"])
    is_container = entry.program == "pct" or row.get("type") == "lxc"
    return f"{'CT' if is_container else 'VM'} {row['vmid']} is {row['kvorum-trouble']}"


def render(entry: Entry, answer: object, presentation: Presentation) -> str:
    """Format a command's result as text. Unless the text is empty, it ends with a newline."""
    if presentation.format != "text":
        from kvorum.cli.output.formats import encode

        return encode(answer, presentation.format)
    formatter = printer(entry)
    if presentation.human_readable and formatter.__module__.endswith((".boxes", ".plain")):
        from kvorum.cli.output.human import readable

        answer = readable(entry.method.path, answer)
    text = formatter(answer, presentation)
    return text if not text or text.endswith("\n") else text + "\n"
