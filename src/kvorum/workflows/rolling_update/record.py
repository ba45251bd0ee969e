"""Defines the record of the cluster's update, the file /etc/pve/cluster-update.json. Does no I/O.

An update replaces Kvorum itself, so two versions read and write one record. Fields may only be added, with a
default that is safe if an older version drops them. Any other change needs a new ``FORMAT``.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum

import msgspec
from msgspec.structs import replace

from kvorum.core.errors import KvorumError

FILE = "cluster-update.json"
FORMAT = 1
LOG_LINES = 300
TIMEOUT_S = 1200


class Reboot(StrEnum):
    """When a node is rebooted."""

    NEEDED = "needed"
    ALWAYS = "always"
    NEVER = "never"


class Immovable(StrEnum):
    """What happens if a running guest can't leave its node."""

    REFUSE = "refuse"
    SHUTDOWN = "shutdown"
    """The guest is off during the node's reboot."""
    SKIP = "skip"
    """The node is not updated."""


class Options(msgspec.Struct, frozen=True):
    """The administrator's choices."""

    reboot: Reboot = Reboot.NEEDED
    immovable: Immovable = Immovable.REFUSE
    timeout: int = TIMEOUT_S
    """How many seconds the update waits for something that shows no progress, such as a rebooting node."""


class State(StrEnum):
    """The state of the whole update."""

    RUNNING = "running"
    PAUSED = "paused"
    STOPPED = "stopped"
    """Something has failed. The administrator continues or cancels the update."""
    DONE = "done"
    CANCELLED = "cancelled"


class Phase(StrEnum):
    """How far a node is. The phases follow each other in this order."""

    WAITING = "waiting"
    EMPTY = "empty"
    INSTALL = "install"
    REBOOT = "reboot"
    VERIFY = "verify"
    RETURN = "return"
    DONE = "done"
    SKIPPED = "skipped"


class Action(StrEnum):
    """What an order asks of a node."""

    MIGRATE = "migrate"
    INSTALL = "install"
    REBOOT = "reboot"
    START = "start"


class Result(StrEnum):
    """How an order has ended."""

    OK = "ok"
    FAILED = "failed"
    REFUSED = "refused"
    """The node has not begun, because the cluster has changed since the order was given."""


class Order(msgspec.Struct, frozen=True):
    """One action of one node. The record has the order before the node acts."""

    number: int
    node: str
    action: Action
    vmid: int = 0
    target: str = ""
    taken: bool = False
    """Whether the node may have begun."""
    earlier: str | None = None
    """The UPID of the last installation before this one, or "". Any other one is the order's own."""
    upid: str = ""
    result: Result | None = None
    error: str = ""


class Move(msgspec.Struct, frozen=True):
    """A guest, and the node to which it moves."""

    vmid: int
    target: str


class Turn(msgspec.Struct, frozen=True):
    """One node's part of the update."""

    node: str
    phase: Phase = Phase.WAITING
    note: str = ""
    """Why the node is skipped, or what it still needs."""
    planned: tuple[Move, ...] = ()
    may_stop: tuple[int, ...] = ()
    """The guests whose shutdown the administrator has accepted."""
    ends_maintenance: bool = False
    """Whether the update has asked for the node's maintenance, and so has to end it."""
    had_ha: bool = False
    services: tuple[str, ...] = ()
    storages: tuple[str, ...] = ()
    """These and ``services`` worked before the update, so they must work afterwards."""
    ha_guests: tuple[int, ...] = ()
    moved: tuple[Move, ...] = ()
    """The guests outside HA that are away, or on their way."""
    stopped: tuple[int, ...] = ()
    """The guests that the reboot shuts down, until they run again."""
    off: tuple[int, ...] = ()
    """The guests that were off before the reboot, and so stay off in spite of ``onboot``."""
    boot: str = ""
    """The boot id that the reboot ends; empty if no reboot has been ordered."""
    seen_boot: str = ""
    """The node's latest boot id, by which the update notices a reboot that it has not ordered."""
    outage: str = ""
    """The sentence about such a reboot, or about the node's loss."""
    doubt: str = ""
    """The sentence about package lists that may lack updates."""

    @property
    def remarks(self) -> str:
        """The sentences about this node that need the administrator's attention."""
        return " ".join(filter(None, (self.note, self.doubt, self.outage)))


class Ending(msgspec.Struct, frozen=True):
    """How an update has ended."""

    started: int
    message: str
    has_remarks: bool = False


class Line(msgspec.Struct, frozen=True):
    """A line of the log. ``n`` counts from 1, and ``time`` is in Unix seconds."""

    n: int
    time: int
    text: str


class Record(msgspec.Struct, frozen=True):
    """Everything that the cluster remembers about its latest update."""

    started: int
    """Unix seconds. This also identifies the update."""
    user: str
    options: Options
    turns: tuple[Turn, ...]
    nodes: tuple[str, ...]
    """The nodes that were online at the start. No node is touched while another one of them is missing."""
    format: int = FORMAT
    state: State = State.RUNNING
    message: str = ""
    """What the update is doing or waiting for, or why it has stopped."""
    order: Order | None = None
    orders: int = 0
    failures: Mapping[str, int] = {}
    """How often each action has failed, since its last success or since the update was continued."""
    stops: int = 0
    failed_task: str = ""
    """The UPID of the task whose failure has stopped the update."""
    left: tuple[str, ...] = ()
    """What a cancelled update has left behind, as sentences."""
    log: tuple[Line, ...] = ()
    earlier: tuple[Ending, ...] = ()
    """The ends of the previous updates, whose notifications may not have been sent yet."""

    @property
    def endings(self) -> tuple[Ending, ...]:
        """The ends of the latest updates, including this one's once it is done."""
        own = Ending(self.started, self.message, any(turn.remarks for turn in self.turns))
        return (*self.earlier, own) if self.state is State.DONE else self.earlier

    @property
    def is_over(self) -> bool:
        """Whether the update can't be continued."""
        return self.state in (State.DONE, State.CANCELLED)

    @property
    def turn(self) -> Turn | None:
        """The first turn that has not ended."""
        return next((turn for turn in self.turns if turn.phase not in (Phase.DONE, Phase.SKIPPED)), None)

    def with_turn(self, **changes: object) -> Record:
        """Returns the record with changes to the current turn."""
        current = self.turn
        return replace(self, turns=tuple(replace(t, **changes) if t is current else t for t in self.turns))

    def noting(self, text: str, now: float) -> Record:
        """Returns the record with a new line in the log, which is also its ``message``."""
        line = Line(self.log[-1].n + 1 if self.log else 1, int(now), text)
        return replace(self, message=text, log=(*self.log[1 - LOG_LINES :], line))


class Unreadable(KvorumError):
    """The record is damaged, or has a later format."""


def encode(record: Record) -> bytes:
    """Returns the file's content."""
    return msgspec.json.encode(record) + b"\n"


def decode(data: bytes) -> Record:
    """Parse the file. Raises ``Unreadable``."""
    try:
        record = msgspec.json.decode(data, type=Record)
        if record.format == FORMAT:
            return record
    except (msgspec.MsgspecError, UnicodeDecodeError):
        pass
    raise Unreadable(
        f"/etc/pve/{FILE} is damaged or comes from a later version of Kvorum; use a node with the newest "
        "version, or remove the file."
    )
