"""Describes the configuration that Corosync is running, and finds the matching corosync.conf. Does no I/O.

The file on disk may have been edited since Corosync read it. So the version and the node list, including
addresses and votes, are taken from Corosync's configuration map (cmap).
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from kvorum.store.corosync.configuration import Configuration, ConfiguredNode

_NODE = re.compile(r"nodelist\.node\.(\d+)\.(\w+)")
_ADDRESS = re.compile(r"ring(\d)_addr")


@dataclass(frozen=True, slots=True)
class Running:
    """The ``config_version`` and the node list that a running Corosync uses. The nodes are sorted by id."""

    version: int
    nodes: tuple[ConfiguredNode, ...] = field(default=())

    @classmethod
    def of(cls, configuration: Configuration) -> Running:
        """Returns the version and the node list that Corosync would use with this configuration."""
        nodes = sorted(configuration.nodes, key=lambda node: node.nodeid)
        return cls(configuration.config_version, tuple(nodes))

    @classmethod
    def read(cls, version: int, keys: Mapping[str, object]) -> Running:
        """Create an instance from the ``nodelist.*`` keys of Corosync's cmap (cmap_keys(7))."""
        rows: dict[str, dict[str, object]] = {}
        for key, value in keys.items():
            if match := _NODE.fullmatch(key):
                rows.setdefault(match[1], {})[match[2]] = value
        nodes = []
        for row in rows.values():
            links = {int(f[1]): str(v) for k, v in row.items() if (f := _ADDRESS.fullmatch(k)) and v}
            addresses = dict(sorted(links.items()))
            name = str(row.get("name") or next(iter(addresses.values()), ""))
            votes = int(str(row.get("quorum_votes", 1)))
            nodes.append(ConfiguredNode(name, int(str(row.get("nodeid", 0))), votes, addresses))
        return cls(version, tuple(sorted(nodes, key=lambda node: node.nodeid)))

    def digest(self) -> str:
        """Returns a short string with two parts: the ``config_version``, and a hash of the node list.

        Nodes compare these strings to find out whether they run the same configuration.
        """
        rows = [(n.name, n.nodeid, n.votes, sorted(n.addresses.items())) for n in self.nodes]
        return f"{self.version} {hashlib.sha256(repr(rows).encode()).hexdigest()[:16]}"

    def find_matching(self, configs: Iterable[Configuration | None]) -> Configuration | None:
        """Returns the configuration that Corosync is running, chosen from the candidates in ``configs``.

        The result is the first candidate with the same version and nodes as the running Corosync. If no
        candidate matches, the result is a copy of the first candidate, updated to Corosync's version and
        nodes. Returns ``None`` if there are no candidates.
        """
        candidates = [config for config in configs if config is not None]
        for config in candidates:
            if Running.of(config) == self:
                return config
        return candidates[0].with_nodes(self.nodes).with_version(self.version) if candidates else None
