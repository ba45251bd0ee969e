"""Lists the local commands. A local command runs a function in the CLI process.

Some of these commands, such as ``pvecm status``, must work without pvedaemon. A command's function is
imported only when the command runs, and returns the whole output.

In commands.json, a local command has ``LOCAL module:function`` instead of an API method like ``GET /nodes``.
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


_CONTAINER = {"type": "integer", "required": True, "description": "The container's id or name."}
_KEEP_ENV = {"type": "boolean", "default": 1, "description": "Pass your environment variables on."}
LOCAL: tuple[LocalCommand, ...] = (
    LocalCommand(
        "pct console",
        "Open a running container's console, as its setting 'cmode' says. Ctrl+A and then Q ends it.",
        "kvorum.cli.containers:console",
        ("vmid",),
        {
            "vmid": _CONTAINER,
            "escape": {"description": "The control character before Q. Default: ^a (Ctrl+A)."},
        },
    ),
    LocalCommand(
        "pct enter",
        "Start root's shell in a running container.",
        "kvorum.cli.containers:enter",
        ("vmid",),
        {"vmid": _CONTAINER, "keep-env": _KEEP_ENV},
    ),
    LocalCommand(
        "pct exec",
        "Run a command as root in a running container, with your input and output, and return its exit code.",
        "kvorum.cli.containers:execute",
        ("vmid", "extra-args..."),
        {
            "vmid": _CONTAINER,
            "extra-args": {"type": "array", "required": True, "description": "The command and its words."},
            "keep-env": _KEEP_ENV,
        },
    ),
    LocalCommand(
        "pct logs",
        "Show the end of a container's output, also after it has ended.",
        "kvorum.cli.containers:logs",
        ("vmid",),
        {
            "vmid": _CONTAINER,
            "follow": {"type": "boolean", "description": "Keep showing new output until the container ends."},
            "lines": {
                "type": "integer",
                "description": "Begin with so many lines from the end. Default: all.",
            },
        },
    ),
    LocalCommand(
        "pve-firewall localnet",
        "Show the networks and addresses that this node's firewall lets through by itself.",
        "kvorum.cli.firewall:localnet",
    ),
    LocalCommand(
        "pve-firewall restart",
        "Load this node's rules anew, without a moment in which they are missing. This also ends a stop.",
        "kvorum.cli.firewall:start",
    ),
    LocalCommand(
        "pve-firewall simulate",
        "Find out whether a new connection would pass, and which rule decides. No packet is sent.",
        "kvorum.cli.firewall:simulate",
        parameters={
            "from": {
                "description": "outside, host, or a guest such as vm100 or ct101/net1. Default: outside."
            },
            "to": {"description": "outside, host, or a guest such as vm100 or ct101/net1. Default: host."},
            "protocol": {"description": "The protocol's name or number. Default: tcp."},
            "source": {"description": "The sender's IP address."},
            "dest": {"description": "The receiver's IP address."},
            "sport": {"description": "The sender's port."},
            "dport": {"description": "The receiver's port."},
            "iface": {"description": "The node's interface that the packet uses."},
            "icmp-type": {"description": "The type of an ICMP packet. Default: a ping."},
            "verbose": {"type": "boolean", "description": "Has no effect."},
        },
    ),
    LocalCommand(
        "pve-firewall start",
        "End a stop of this node's firewall, and load its rules.",
        "kvorum.cli.firewall:start",
        parameters={"debug": {"type": "boolean", "description": "Has no effect."}},
    ),
    LocalCommand(
        "pve-firewall stop",
        "Remove the rules of this node and its guests until 'pve-firewall start'. This needs no quorum.",
        "kvorum.cli.firewall:stop",
    ),
    LocalCommand(
        "pvecm nodes",
        "List the nodes that this node's Corosync sees, with their ids and votes.",
        "kvorum.cluster.status.reading:nodes_text",
    ),
    LocalCommand(
        "pvecm status",
        "Show the quorum, votes and links as this node sees them, and explain the quorum.",
        "kvorum.cluster.status.reading:status_text",
    ),
    LocalCommand(
        "pvenode setup",
        "Set up this server: root's password, its name, a bridge, a cluster, a storage and notifications.",
        "kvorum.cli.setup:run",
        parameters={
            "answers": {"description": "Ask nothing, and take the answers from this TOML file; - is stdin."},
            "dry-run": {
                "type": "boolean",
                "description": "Show the server and the plan, and change nothing.",
            },
        },
    ),
    LocalCommand(
        "pveum user tfa delete",
        "Remove one of a user's second factors, or all of them.",
        "kvorum.cli.tfa_delete:delete",
        ("userid", "id"),
        {
            "userid": {"required": True, "description": "The user, such as anna@pve."},
            "id": {
                "description": (
                    "The second factor's id from 'pveum user tfa list'. Without it, all of the user's "
                    "second factors are removed."
                )
            },
        },
    ),
    LocalCommand(
        "qm monitor",
        "Send commands to the QEMU monitor of a running VM, and print the answers.",
        "kvorum.cli.monitor:talk",
        ("vmid", "command..."),
        {
            "vmid": {"type": "integer", "required": True, "description": "The VM's id or name."},
            "command": {
                "description": (
                    "The monitor command, such as 'info block'. Without it, each line of standard input is "
                    "a command, until 'quit'."
                )
            },
        },
    ),
    LocalCommand(
        "qm wait",
        "Wait until a VM no longer runs on its node. This does not stop the VM.",
        "kvorum.cli.wait:until_stopped",
        ("vmid",),
        {
            "vmid": {"type": "integer", "required": True, "description": "The VM's id or name."},
            "timeout": {
                "type": "integer",
                "description": "Fail if the VM still runs after this many seconds. Default: no limit.",
            },
        },
    ),
)


def text(source: str, parameters: Mapping[str, object]) -> str:
    """Run a local command and return its output. ``source`` is ``module:function``. Catches no errors."""
    from importlib import import_module

    module, _, function = source.partition(":")
    run: Callable[..., str] = getattr(import_module(module), function)
    output = run(**{name.replace("-", "_"): value for name, value in parameters.items()}).rstrip("\n")
    return f"{output}\n" if output else ""
