"""Describes the configuration that Corosync runs (from its cmap), and finds the matching text. Pure.

The file on disk may have been edited since Corosync read it. So the version, and the nodes with their
addresses and votes, come from Corosync itself.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from kvorum.corosync.configuration import Configuration, ConfiguredNode

_NODE = re.compile(r"nodelist\.node\.(\d+)\.(\w+)")
_ADDRESS = re.compile(r"ring(\d)_addr")


@dataclass(frozen=True, slots=True)
class Running:
    """The version that a Corosync is running, and the nodes that it knows, sorted by id."""

    version: int
    nodes: tuple[ConfiguredNode, ...] = field(default=())

    @classmethod
    def of(cls, configuration: Configuration) -> Running:
        """Returns the version and nodes that Corosync would run after starting with this configuration."""
        nodes = sorted(configuration.nodes, key=lambda node: node.nodeid)
        return cls(configuration.config_version, tuple(nodes))

    @classmethod
    def read(cls, version: int, keys: Mapping[str, object]) -> Running:
        """Create an instance from the ``nodelist.*`` keys of Corosync's cmap (cmap_keys(7))."""
        rows: dict[str, dict[str, object]] = {}
        for key, value in keys.items():
            if found := _NODE.fullmatch(key):
                rows.setdefault(found[1], {})[found[2]] = value
        nodes = []
        for row in rows.values():
            links = {int(f[1]): str(v) for k, v in row.items() if (f := _ADDRESS.fullmatch(k)) and v}
            addresses = dict(sorted(links.items()))
            name = str(row.get("name") or next(iter(addresses.values()), ""))
            votes = int(str(row.get("quorum_votes", 1)))
            nodes.append(ConfiguredNode(name, int(str(row.get("nodeid", 0))), votes, addresses))
        return cls(version, tuple(sorted(nodes, key=lambda node: node.nodeid)))

    def mark(self) -> str:
        """Returns the version and a digest of the nodes, to compare what different nodes run."""
        rows = [(n.name, n.nodeid, n.votes, sorted(n.addresses.items())) for n in self.nodes]
        return f"{self.version} {hashlib.sha256(repr(rows).encode()).hexdigest()[:16]}"

    def text_among(self, known: Iterable[Configuration | None]) -> Configuration | None:
        """Returns the first configuration in ``known`` that has the running version and nodes.

        If none matches, returns a copy of the first configuration, changed to the running version and nodes.
        Returns ``None`` if ``known`` has no configuration.
        """
        candidates = [one for one in known if one is not None]
        for one in candidates:
            if Running.of(one) == self:
                return one
        return candidates[0].with_nodes(self.nodes).with_version(self.version) if candidates else None
