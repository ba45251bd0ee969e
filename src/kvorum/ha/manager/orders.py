"""Reads and writes ha/crm_commands. Each line is an admin's order to the cluster resource manager (CRM).

    for line in text.splitlines():
        order = parse_order(line)

``parse_order`` raises ``ValueError`` for an invalid line. The CRM logs the error and continues with the next
line.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.ha.model import Disarm, Move, State, Stop


@dataclass(frozen=True, slots=True)
class ResourceOrder:
    """An order to move or stop a resource."""

    sid: str
    action: Move | Stop


@dataclass(frozen=True, slots=True)
class MaintenanceOrder:
    """An order to begin or end a node's maintenance.

    The node's resources move away when the maintenance begins, and return when it ends.
    """

    node: str
    on: bool


@dataclass(frozen=True, slots=True)
class ArmOrder:
    """An order to disarm or arm HA in the whole cluster. ``disarm=None`` is the order to arm it."""

    disarm: Disarm | None


@dataclass(frozen=True, slots=True)
class OffOrder:
    """An administrator's confirmation that a lost node is off."""

    node: str


@dataclass(frozen=True, slots=True)
class RecoveredOrder:
    """Says that a guest has got other disks, which ends its state ``error``."""

    sid: str


Order = ResourceOrder | MaintenanceOrder | ArmOrder | OffOrder | RecoveredOrder

_FORMS = (
    "migrate RESOURCE NODE, relocate RESOURCE NODE, stop RESOURCE SECONDS, enable-node-maintenance NODE, "
    "disable-node-maintenance NODE, disarm-ha freeze|ignore, arm-ha or fence-confirm NODE"
)


def parse_order(line: str) -> Order:
    """Parse one line. Raises ``ValueError`` if it is invalid."""
    match line.split():
        case ["migrate" | "relocate" as state, sid, node]:
            return ResourceOrder(sid, Move(State(state), node))
        case ["stop", sid, seconds] if seconds.isascii() and seconds.isdigit():
            return ResourceOrder(sid, Stop(int(seconds)))
        case ["enable-node-maintenance" | "disable-node-maintenance" as command, node]:
            return MaintenanceOrder(node, command.startswith("enable"))
        case ["disarm-ha", "freeze" | "ignore" as mode]:
            return ArmOrder(Disarm(freeze=mode == "freeze"))
        case ["arm-ha"]:
            return ArmOrder(None)
        case ["fence-confirm", node]:
            return OffOrder(node)
        case ["recovered", sid]:
            return RecoveredOrder(sid)
    raise ValueError(f"'{line.strip()}' is not an order to the HA manager; write {_FORMS}")


def render_order(order: Order) -> str:
    """Returns the order's line, without a newline."""
    match order:
        case ResourceOrder(sid, Move(state, target)):
            return f"{state} {sid} {target}"
        case ResourceOrder(sid, Stop(timeout)):
            return f"stop {sid} {timeout}"
        case MaintenanceOrder(node, on):
            return f"{'enable' if on else 'disable'}-node-maintenance {node}"
        case ArmOrder(Disarm(freeze)):
            return f"disarm-ha {'freeze' if freeze else 'ignore'}"
        case OffOrder(node):
            return f"fence-confirm {node}"
        case RecoveredOrder(sid):
            return f"recovered {sid}"
    return "arm-ha"
