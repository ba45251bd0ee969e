"""Lists the commands that run a function in the CLI process, instead of making a single API call.

Some of them, such as ``pvecm status``, must work without pvedaemon. Each function returns the command's whole
output, and is imported only when it is called. In the table of commands, a local command appears as a method
with the verb ``LOCAL`` and the path ``module:function``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import NamedTuple

VERB = "LOCAL"


class LocalCommand(NamedTuple):
    """A command that runs in the CLI process. ``source`` names its function as ``module:function``."""

    name: str
    summary: str
    source: str
    arguments: tuple[str, ...] = ()
    parameters: Mapping[str, Mapping[str, object]] = MappingProxyType({})
    """The command's parameters, in the format of ``commands.json``."""


LOCAL: tuple[LocalCommand, ...] = (
    LocalCommand("pvecm nodes", "Displays the local view of the cluster nodes.", "kvorum.cluster:nodes_text"),
    LocalCommand(
        "pvecm status", "Displays the local view of the cluster status.", "kvorum.cluster:status_text"
    ),
    LocalCommand(
        "pveum user tfa delete",
        "Delete TFA entries from a user.",
        "kvorum.cli.tfa_delete:delete",
        ("userid", "id"),
        {
            "userid": {"required": True, "description": "The user, as in anna@pve."},
            "id": {"description": "The id of the factor. Without it, all factors are deleted."},
        },
    ),
    LocalCommand(
        "qm monitor",
        "Enter QEMU's human monitor, or run one command of it.",
        "kvorum.cli.monitor:talk",
        ("vmid", "command..."),
        {
            "vmid": {"type": "integer", "required": True, "description": "The virtual machine's id."},
            "command": {"description": "Without a command, each line of standard input is one."},
        },
    ),
    LocalCommand(
        "qm wait",
        "Waits until the virtual machine is stopped.",
        "kvorum.cli.wait:until_stopped",
        ("vmid",),
        {
            "vmid": {"type": "integer", "required": True, "description": "The virtual machine's id."},
            "timeout": {
                "type": "integer",
                "description": "How long to wait, in seconds. Default: no limit.",
            },
        },
    ),
)


def text(source: str, parameters: Mapping[str, object]) -> str:
    """Call the function ``source`` of a local command, and return its output. Its exceptions propagate."""
    from importlib import import_module

    module, _, function = source.partition(":")
    run: Callable[..., str] = getattr(import_module(module), function)
    output = run(**parameters).rstrip("\n")
    return f"{output}\n" if output else ""
