"""Tracks which formats and protocols each node supports, so that a cluster can mix versions. Does no I/O.

If the previous release can't read your new format or protocol, add a ``Feature`` to ``FEATURES``. Before you
use the feature, check the nodes with ``kvorum.store.node_versions``::

    await need_feature(store, TODAYS_FORMS)
    # A setting in its new form needs Kvorum 0.7 on all nodes; n3 has 0.6.0.

Each node publishes its version and features under the key ``NODE_RECORD_KEY``. A node that has never
published anything counts as supporting nothing.

An offline node is judged by the features that it last published, because it may come back without an upgrade.
The store keeps these features in the node's version.json (``version_file_path``).
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

NODE_RECORD_KEY = "node"
"""The key under which a node publishes its status, version and features in the store."""
OLDEST_PEER = "0.6"
"""The previous release. The package and the join refuse an older one; packaging/debian/preinst repeats it."""


class Feature(NamedTuple):
    """A format or protocol that the previous release does not support."""

    name: str
    """The identifier that nodes publish for this feature. Never reuse it for another feature."""
    title: str
    """The feature's name in error messages, such as ``High availability``."""
    since: str
    """The first version of Kvorum that supports the feature, such as ``0.7``."""


TODAYS_FORMS = Feature("forms-0.7", "A setting in its new form", "0.7")
"""Once all nodes have it, none can go back, and ``kvorum.workflows.upgrade`` takes its last steps."""
HA_PAUSE = Feature("ha-pause", "Pausing HA guests", "0.7")
"""A paused node relies on the marks that the HA manager writes at each takeover, whichever node leads."""
FEATURES = (TODAYS_FORMS, HA_PAUSE)
"""The features that this release checks."""
_CHECKED_BY_OLDEST_PEER = (
    "api-quirks",
    "backup-places",
    "client-types",
    "disk-states",
    "dotted-variables",
    "filter-nodes",
    "forward-ranges",
    "networks",
    "patient-timing",
    "quiet-runs",
    "second-copies",
    "selftest",
    "settings-backup",
    "sleep",
    "small-mtu",
    "snapshot-jobs",
    "state-index",
    "thinned-points",
)
"""Without these names, a node with the previous release would write old forms again, and refuse requests."""


class Advertised(NamedTuple):
    """The Kvorum version and the features that a node has published.

    The node's version.json holds a copy of these values.
    """

    version: str = ""
    """The node's version of Kvorum; empty if the node has published nothing."""
    features: tuple[str, ...] = ()
    """The names of the supported features."""


class NodeVersion(NamedTuple):
    """A node of the cluster with its last published version and features."""

    node: str
    online: bool
    advertised: Advertised


class NodeVersions(NamedTuple):
    """The versions and features of all nodes of the cluster, sorted by node name."""

    nodes: Sequence[NodeVersion] = ()

    def all_have(self, feature: Feature) -> bool:
        """Returns whether all nodes, including offline ones, support the feature."""
        return not self._nodes_lacking(feature)

    def has(self, node: str, feature: Feature) -> bool:
        """Returns whether one node supports the feature."""
        return all(entry.node != node for entry in self._nodes_lacking(feature))

    def missing_feature_message(self, feature: Feature) -> str:
        """Returns a message that names the nodes that lack the feature, or "" if all nodes support it."""
        lacking = self._nodes_lacking(feature)
        if not lacking:
            return ""
        online = [entry for entry in lacking if entry.online]
        offline = [entry for entry in lacking if not entry.online]
        parts = [_describe_versions(online)] if online else []
        parts += [f"{entry.node} is off and {_describe_last_version(entry.advertised)}" for entry in offline]
        message = f"{feature.title} needs Kvorum {feature.since} on all nodes; {', '.join(parts)}."
        if offline:
            names = " and ".join(entry.node for entry in offline)
            message += (
                f" Upgrade {names} after the next start, or remove it from the cluster (pvecm delnode)."
            )
        return message

    def newest(self) -> str:
        """Returns the newest version that any node has, or "" if no node has published its version."""
        return max((entry.advertised.version for entry in self.nodes), key=version_key, default="")

    def outdated(self) -> list[NodeVersion]:
        """Returns the nodes that are known to have an older version than ``newest``."""
        newest = self.newest()
        return [entry for entry in self.nodes if entry.advertised.version not in ("", newest)]

    def version_mismatch_message(self) -> str:
        """Returns a message that names the nodes with an older version, or "" if all versions are equal."""
        newest, older = self.newest(), self.outdated()
        if not older:
            return ""
        latest = [entry for entry in self.nodes if entry.advertised.version == newest]
        return (
            f"The nodes have different versions of Kvorum: {_describe_versions(latest)}, "
            f"{_describe_versions(older)}. "
            f"Upgrade {_names(entry.node for entry in older)} to {newest}."
        )

    def _nodes_lacking(self, feature: Feature) -> list[NodeVersion]:
        return [entry for entry in self.nodes if feature.name not in entry.advertised.features]


def own_advertised(version: str) -> Advertised:
    """Returns the version and features of this node."""
    return Advertised(version, (*_CHECKED_BY_OLDEST_PEER, *(feature.name for feature in FEATURES)))


def version_file_path(node: str) -> str:
    """Returns the store path of a node's version.json, which records the node's version and features.

    The file is removed together with the node's folder.
    """
    return f"nodes/{node}/version.json"


def render_version_file(advertised: Advertised) -> str:
    """Returns the text of a node's version.json, with the node's version and features."""
    return json.dumps(advertised._asdict()) + "\n"


def parse_version_file(text: str) -> Advertised:
    """Parses a node's version.json. Returns an empty ``Advertised`` if the text is invalid."""
    try:
        fields = json.loads(text)
        return Advertised(str(fields["version"]), tuple(map(str, fields["features"])))
    except (ValueError, KeyError, TypeError):
        return Advertised()


def _describe_versions(nodes: Sequence[NodeVersion]) -> str:
    """Returns the nodes grouped by version, such as ``n1 has 0.7.0, n2 and n3 have 0.6.0``."""
    by_version: dict[str, list[str]] = {}
    for entry in nodes:
        by_version.setdefault(entry.advertised.version, []).append(entry.node)
    return ", ".join(
        f"{_names(names)} {'has' if len(names) == 1 else 'have'} {version or 'not reported its version yet'}"
        for version, names in by_version.items()
    )


def _describe_last_version(advertised: Advertised) -> str:
    return f"last had {advertised.version}" if advertised.version else "has not reported its version"


def _names(names: Iterable[str]) -> str:
    *others, last = names
    return f"{', '.join(others)} and {last}" if others else last


def version_key(version: str) -> tuple[int, ...]:
    """Returns a key that sorts versions of Kvorum from old to new."""
    return tuple(int(number) for number in re.findall(r"\d+", version))
