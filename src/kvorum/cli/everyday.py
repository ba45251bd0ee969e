"""Writes the help for a terminal: a program's everyday commands, and then the names of the others."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping

from kvorum.cli.table import Table
from kvorum.cli.usage import synopsis

COLUMNS = 79
_GUEST = {
    "start": "start it",
    "shutdown": "shut it down",
    "stop": "switch it off at once",
    "config": "show its settings",
    "set": "change its settings",
    "migrate": "move it to another node",
    "clone": "copy it",
    "snapshot": "take a snapshot",
    "timeline": "list its earlier states, or go back",
    "extract": "get a file or a folder back",
    "destroy": "delete a guest with its disks",
}
COMMANDS: Mapping[str, Mapping[str, str]] = {
    "qm": {"list": "list this node's VMs", "launch": "create a VM from an image", **_GUEST},
    "pct": {
        "list": "list this node's containers",
        "launch": "run an application from an OCI image",
        "create": "create a container",
        "enter": "open a shell in it",
        **{name: text for name, text in _GUEST.items() if name != "clone"},  # so that it fits a screen
    },
    "pvecm": {
        "status": "show the nodes and the quorum",
        "guests": "list the guests of all nodes",
        "protection": "show how each guest is protected",
        "protect": "set up replicas, HA and backups",
        "needs": "say that it needs no HA or backup",
        "settings key": "print the key of the settings' backup",
        "settings restore": "bring a lost cluster back",
        "network create": "make a private network for guests",
        "forward add": "forward a port to a guest in it",
        "token": "let another server join",
        "qdevice setup": "add a third vote to two nodes",
        "upgrade start": "update all nodes, one by one",
        "shutdown": "shut the whole cluster down",
    },
    "pvenode": {
        "problems": "list what needs you",
        "setup": "set up this server",
        "updates list": "list this node's updates",
        "updates install": "install them",
        "migrateall": "move all guests to another node",
        "sleep": "let a spare node sleep",
        "task list": "list this node's tasks",
        "task log": "show a task's log",
    },
    "pvesm": {
        "status": "show the storages and their space",
        "list": "list a storage's volumes",
        "add": "add a storage",
        "set": "change a storage",
        "test-backup": "test whether a backup restores",
    },
    "pvesr": {
        "status": "show the jobs and their replicas",
        "create-local-job": "replicate a guest to a node",
        "run": "run a job now",
        "update": "change a job",
        "delete": "remove a job and its replica",
    },
    "ha-manager": {
        "status": "show what HA is doing",
        "outlook": "show what a node's failure would do",
        "add": "put a guest under HA",
        "set": "change its state or settings",
        "remove": "take it out of HA",
        "crm-command node-maintenance enable": "empty a node",
        "crm-command node-maintenance disable": "let its guests return",
    },
    "pveum": {
        "user list": "list the users",
        "user add": "add a user",
        "passwd": "change a password",
        "user token add": "create an API token",
        "acl list": "list the permissions",
        "acl modify": "give a permission",
    },
}
"""Each program's everyday commands, with what they do. A program with few commands needs no entry."""
_USAGE_COLUMNS = 41


def overview(table: Table, program: str) -> str:
    """Returns the help of a program in ``COMMANDS``."""
    everyday = COMMANDS[program]
    usages = [synopsis(table.entry(program, name)).removesuffix(" [OPTIONS]") for name in everyday]
    usages = [usage.removeprefix(f"{program} ") for usage in usages]
    width = max(len(usage) for usage in usages if len(usage) <= _USAGE_COLUMNS)
    others = set(table.names(program)) - set(everyday)
    more = ", ".join(sorted({name.partition(" ")[0] for name in others}))
    lines = [
        f"USAGE: {program} <COMMAND> [ARGS] [OPTIONS]",
        "",
        *(f"  {usage:<{width}}  {text}" for usage, text in zip(usages, everyday.values(), strict=True)),
        "",
        *textwrap.wrap(f"More: {more}", COLUMNS, subsequent_indent="  ", break_on_hyphens=False),
        "",
        f"{program} help COMMAND explains one; 'help --verbose' lists them all.",
    ]
    return "\n".join(lines) + "\n"
