"""Checks the commands in a scenario for the HA simulator, before the simulation starts."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from kvorum.devtools.ha_simulator.fields import Fields, WrongScenario, number
from kvorum.ha.model import Request

_ON_OFF = ("on", "off")
_STATES = (*Request, "enabled")
_MOVE = {"service": "any", "target": "node"}
_NODE = {"node": "node"}
_SERVICE = {"service": "service"}
_STATS = {"service": "service", "stats": "stats"}
COMMAND_ARGUMENTS: Mapping[str, Mapping[str, str | Collection[str]]] = {
    "power": {"node": "node", "value": _ON_OFF},
    "network": {"node": "node", "value": _ON_OFF},
    "shutdown": _NODE,
    "reboot": _NODE,
    "restart_lrm": _NODE,
    "crm_stop": _NODE,
    "crm_start": _NODE,
    "crm_enable_node_maintenance": _NODE,
    "crm_disable_node_maintenance": _NODE,
    "crm_disarm_ha": {"node": "node", "mode": ("freeze", "ignore")},
    "crm_arm_ha": _NODE,
    "cfs": {"node": "node", "what": ("rw", "update"), "value": ("work", "fail")},
    "service_state": {"service": "service", "state": _STATES},
    "service_migrate": _MOVE,
    "service_relocate": _MOVE,
    "service_stop": {"service": "any", "timeout": "number"},
    "service_add": {"service": "new", "node": "node", "state?": _STATES, "running?": "number"},
    "service_delete": _SERVICE,
    "service_lock": {"service": "service", "lock?": ()},
    "service_unlock": _SERVICE,
    "service_manual_migrate": {"service": "service", "target": "node"},
    "service_set_static_stats": _STATS,
    "service_set_dynamic_stats": _STATS,
    "delay": {"seconds": "number"},
    "skip_round": {"daemon": ("crm", "lrm"), "rounds?": "number"},
    "set_version": {"node": "node", "version": ()},
}
"""Maps each command to its arguments, and each argument to the values that it accepts.

A string such as ``"node"`` or ``"number"`` names a kind of value (see ``_read_argument``). A collection lists
the allowed values, and an empty collection allows any text. An argument is optional if its name ends with
``?``.
"""


def read_command(
    label: str, data: object, nodes: Collection[str], services: set[str], notes: list[str]
) -> dict[str, Any]:
    """Returns a command with its arguments checked and converted. Raises ``WrongScenario``.

    ``services`` contains the ids of the resources that exist at this point of the scenario. It is updated if
    the command adds or deletes a resource. A sentence is appended to ``notes`` for each ignored argument.
    """
    fields = Fields(label, data)
    op = fields.text("op", choices=COMMAND_ARGUMENTS)
    fields.label = f"{label} ({op})"
    arguments = {name.rstrip("?"): name for name in COMMAND_ARGUMENTS[op]}
    notes += fields.unknown("op", *arguments)
    command: dict[str, Any] = {"op": op}
    for name, key in arguments.items():
        if not key.endswith("?") or fields.has(name):
            command[name] = _read_argument(fields, name, COMMAND_ARGUMENTS[op][key], nodes, services)
    if op == "service_delete":
        services.discard(command["service"])
    return command


def _read_argument(
    fields: Fields, name: str, kind: str | Collection[str], nodes: Collection[str], services: set[str]
) -> object:
    match kind:
        case "node":
            return fields.text(name, choices=nodes)
        case "service":
            sid = fields.text(name)
            if sid not in services:
                raise WrongScenario(
                    f"{fields.label}: there is no resource '{sid}' then. Add it to 'services'."
                )
            return sid
        case "any":
            return checked_sid(fields.label, fields.text(name))
        case "new":
            sid = checked_sid(fields.label, fields.text(name))
            services.add(sid)
            return sid
        case "number":
            return int(fields.number(name))
        case "stats":
            pairs = fields.any(name)
            pairs = list(pairs.items()) if isinstance(pairs, dict) else pairs
            if not isinstance(pairs, list) or not all(
                isinstance(p, list | tuple) and len(p) == 2 for p in pairs
            ):
                raise WrongScenario(f"{fields.label}: '{name}' is no list of pairs such as ['maxcpu', '2'].")
            return [(str(key), number(f"{fields.label}: '{key}'", value)) for key, value in pairs]
        case _:
            return fields.text(name, choices=kind)


def checked_sid(label: str, sid: str) -> str:
    """Returns ``sid`` if it is a valid resource id. Raises ``WrongScenario`` otherwise."""
    kind, _, number = sid.partition(":")
    if kind not in ("vm", "ct", "fa") or not (number.isascii() and number.isdigit()):
        raise WrongScenario(f"{label}: '{sid}' is no resource. Write an id such as vm:100.")
    return sid
