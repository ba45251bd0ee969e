"""Defines what the ``Board`` knows about nodes and guests. HA's nodes and resources extend these classes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import NamedTuple, Protocol


class Usage(NamedTuple):
    """An amount of CPUs and memory: a requirement, a measured usage or a node's capacity."""

    cpus: float = 0.0
    memory: float = 0.0
    """In bytes."""


NOTHING = Usage()


@dataclass(frozen=True, slots=True)
class Fit:
    """How well a guest fits the other nodes, as ``judge`` finds. Unknown facts are left out."""

    obstacles: Mapping[str, str] = field(default_factory=dict)
    """The nodes on which the guest can't start, each with a sentence that says why."""
    emulated: frozenset[str] = frozenset()
    """The nodes on which the guest would run without KVM, although other nodes have it."""
    not_live: frozenset[str] = frozenset()
    """The nodes that will probably refuse a live migration of the guest."""
    pinned: str = ""
    """Why the running guest can't migrate to any node, as a sentence; empty if it can."""
    refusals: Mapping[str, str] = field(default_factory=dict)
    """The nodes of ``not_live`` that certainly refuse the migration, each with a sentence that says why."""
    other_vendor: frozenset[str] = frozenset()
    """The nodes whose processor has another vendor, so that a live migration may crash the guest."""


@dataclass(frozen=True, slots=True)
class Host:
    """A node that may get guests. Without a ``capacity``, it has room for all."""

    name: str
    _: KW_ONLY
    capacity: Usage = NOTHING
    unmanaged_usage: Usage = NOTHING
    """The CPUs and memory taken by guests on this node that are not on the board."""
    has_watchdog: bool = True
    """Whether the node can arm a watchdog. Without one, HA can't start guests there."""


@dataclass(frozen=True, slots=True)
class Tenant:
    """A guest that needs a node."""

    sid: str
    _: KW_ONLY
    failback: bool = True
    """Whether the resource moves back to a node that its rules prefer, once that node is available."""
    group: str = ""
    node: str = ""
    """The node that has the guest's configuration."""
    size: Usage = NOTHING
    """The guest's configured CPUs and memory."""
    usage: Usage | None = None
    """The guest's current usage, if it was measured."""
    copies: Mapping[str, float] | None = None
    """The nodes that have a complete replica of the disks, or ``None`` if every node can access the disks.

    Each node maps to the time of its newest restore point, in Unix seconds.
    """
    fit: Fit = Fit()

    @property
    def shall_run(self) -> bool:
        """Whether the guest is meant to run."""
        return True

    @property
    def too_old(self) -> frozenset[str]:
        """The nodes whose replica a failover must not use."""
        return frozenset()


class Position(Protocol):
    """Where a guest is, and where it has failed. HA's ``Status`` explains each field."""

    @property
    def node(self) -> str: ...
    @property
    def target(self) -> str: ...
    @property
    def locations(self) -> tuple[str, ...]: ...
    @property
    def running(self) -> bool: ...
    @property
    def maintenance_node(self) -> str: ...
    @property
    def failed_nodes(self) -> tuple[str, ...]: ...
    @property
    def avoided_nodes(self) -> tuple[str, ...]: ...
