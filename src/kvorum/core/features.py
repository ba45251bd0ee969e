"""Tracks which formats and protocols each node supports, so that a cluster can mix versions. Does no I/O.

If older versions can't read your new format or protocol, add a ``Feature`` to ``FEATURES``. Before you use
the feature, check the nodes with ``kvorum.store.node_versions``::

    await need_feature(store, DISK_STATES)
    # The history of a guest's disks needs Kvorum 0.5 on all nodes; n3 has 0.4.0.

Each node publishes its version and features under the key ``NODE_RECORD_KEY``. A node of version 0.1.0
publishes no features, so it supports nothing in ``FEATURES``. A node that has never published anything also
counts as supporting nothing.

An offline node is judged by the features that it last published, because it may come back without an upgrade.
The store keeps these features in the node's version.json (``version_file_path``).
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from kvorum.core.findings import Finding

NODE_RECORD_KEY = "node"
"""The key under which a node publishes its status, version and features in the store."""
OLDEST_PEER = "0.6"
"""The oldest release beside which HA, migration and replication work. That is the previous release.

Beside an older one, only the store, quorum, the page and running guests must work. ``NodeVersions.too_old``
is the one test for such nodes. packaging/debian/preinst repeats the value.
"""


class Feature(NamedTuple):
    """A format or protocol that older releases of Kvorum do not support."""

    name: str
    """The identifier that nodes publish for this feature. Never reuse it for another feature."""
    title: str
    """The feature's name in error messages, such as ``High availability``."""
    since: str
    """The first version of Kvorum that supports the feature, such as ``0.2``."""


TODAYS_FORMS = Feature("forms-0.7", "A setting in its new form", "0.7")
"""Once all nodes have it, none can go back, and ``kvorum.upgrade`` takes its last steps."""
DISK_STATES = Feature("disk-states", "The history of a guest's disks", "0.5")
API_QUIRKS = Feature("api-quirks", "The option 'api-quirks'", "0.5")
DOTTED_VARIABLES = Feature("dotted-variables", "A variable with '.' or '-' in its name", "0.5")
SELFTEST = Feature("selftest", "The self-test", "0.5")
SECOND_COPIES = Feature("second-copies", "A second place for backups", "0.5")
SETTINGS_BACKUP = Feature("settings-backup", "The backup of the cluster's settings", "0.5")
FILTER_NODES = Feature("filter-nodes", "The firewall's option 'filter_nodes'", "0.5")
NETWORKS = Feature("networks", "A network for guests", "0.5")
QUIET_RUNS = Feature("quiet-runs", "A replication job's option 'freeze'", "0.6")
STATE_INDEX = Feature("state-index", "The index of a guest's earlier states", "0.6")
THINNED_POINTS = Feature("thinned-points", "A replication job's option 'prune-points'", "0.6")
SNAPSHOT_JOBS = Feature("snapshot-jobs", "A snapshot job", "0.6")
BACKUP_PLACES = Feature("backup-places", "A place off site, an own retention or restic on two nodes", "0.6")
PATIENT_TIMING = Feature("patient-timing", "HA's patient timing", "0.6")
CLIENT_TYPES = Feature("client-types", "The option 'api-quirks: clients'", "0.6")
SLEEP = Feature("sleep", "A node that sleeps", "0.6")
FORWARD_RANGES = Feature("forward-ranges", "A forward of a range or of a TCP port above 32767", "0.6")
SMALL_MTU = Feature("small-mtu", "A network with an MTU below 1280", "0.6")
FEATURES = (
    TODAYS_FORMS,
    FORWARD_RANGES,
    SMALL_MTU,
    SLEEP,
    PATIENT_TIMING,
    BACKUP_PLACES,
    SNAPSHOT_JOBS,
    STATE_INDEX,
    THINNED_POINTS,
    QUIET_RUNS,
    NETWORKS,
    SECOND_COPIES,
    DISK_STATES,
    API_QUIRKS,
    CLIENT_TYPES,
    DOTTED_VARIABLES,
    SELFTEST,
    SETTINGS_BACKUP,
    FILTER_NODES,
)
"""The features that this release checks."""
_EARLIER_FEATURES = (
    "signed-parameters", "high-availability", "compressed-records", "replication", "replicated-generations",
    "exact-vma-header", "late-watchdogs", "fence-settings", "problem-reports", "kept-cpu",
    "file-server-locks", "disk-ids", "failover-handover", "extra-points", "replica-age", "off-records",
    "orderly-shutdown", "tolerant-files", "negative-node-rules", "realm-factor", "shared-block-storage",
    "moved-snapshots", "replicated-snapshots", "new-certificates", "backup-server", "passthrough",
    "cluster-updates", "metric-servers", "set-aside-files", "copy-records", "damaged-disks", "instance-ids",
    "moving-in", "sync-replication", "encrypted-backups", "containers", "notification-presets",
    "package-files", "discard-default", "firewall",
)  # fmt: skip
"""The names of the features that it no longer checks. Never remove one: older nodes and clients do."""


class Advertised(NamedTuple):
    """The Kvorum version and the features that a node has published.

    The node's version.json holds a copy of these values.
    """

    version: str = ""
    """The node's version of Kvorum; empty if the node has published nothing."""
    features: tuple[str, ...] | None = None
    """The names of the supported features; ``None`` if the node's version is too old to publish them."""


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
        return str(
            _needs(f"{feature.title} needs Kvorum {feature.since}", self._nodes_lacking(feature)) or ""
        )

    def too_old(self, release: str = OLDEST_PEER, *, only_known: bool = False) -> list[str]:
        """Returns the nodes that are older than ``release``.

        An offline node of unknown version is too old, because 0.1.0 recorded no version. An online one has
        just joined, and will soon publish it. With ``only_known``, no node of unknown version counts.
        """
        return [
            entry.node
            for entry in self.nodes
            if version_key(entry.advertised.version) < version_key(release)
            and (entry.advertised.version or not (entry.online or only_known))
        ]

    def too_old_message(self, activity: str, release: str = OLDEST_PEER, *, only_known: bool = False) -> str:
        """Returns a message that ``activity``, such as ``Migration``, waits for ``too_old`` nodes, or ""."""
        return str(self.too_old_finding(activity, release, only_known=only_known) or "")

    def too_old_finding(
        self, activity: str, release: str = OLDEST_PEER, *, only_known: bool = False
    ) -> Finding | None:
        """Returns ``too_old_message`` as a finding, whose remedy names the nodes."""
        names = self.too_old(release, only_known=only_known)
        old = [entry for entry in self.nodes if entry.node in names]
        online = [entry.node for entry in old if entry.online]
        advice = f" Upgrade {_names(online)}." if online else ""
        return _needs(f"{activity} needs Kvorum {release} or later", old, advice)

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
        return [entry for entry in self.nodes if feature.name not in (entry.advertised.features or ())]


def own_advertised(version: str) -> Advertised:
    """Returns the version and features of this node."""
    return Advertised(version, (*_EARLIER_FEATURES, *(feature.name for feature in FEATURES)))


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
        features = fields.get("features")
        return Advertised(str(fields["version"]), None if features is None else tuple(map(str, features)))
    except (ValueError, KeyError, TypeError, AttributeError):
        return Advertised()


def version_file_writer(advertised: Mapping[str, Advertised]) -> str | None:
    """Returns the node that writes the version.json files for the whole cluster.

    ``advertised`` maps each online node to its published version and features. The writer is the first node
    in alphabetical order that publishes features. Returns ``None`` if no node publishes features.
    """
    return min((node for node, entry in advertised.items() if entry.features is not None), default=None)


def _needs(requirement: str, lacking: Sequence[NodeVersion], advice: str = "") -> Finding | None:
    """Returns a finding that names the nodes that fail a requirement, if there are any."""
    if not lacking:
        return None
    from kvorum.core.findings import Finding  # dataclasses would slow 'pvecm status' down

    online = [entry for entry in lacking if entry.online]
    offline = [entry for entry in lacking if not entry.online]
    parts = [_describe_versions(online)] if online else []
    parts += [f"{entry.node} is off and {_describe_last_version(entry.advertised)}" for entry in offline]
    remedy = f"{', '.join(parts)}."
    if offline:
        names = " and ".join(entry.node for entry in offline)
        remedy += f" Upgrade {names} after the next start, or remove it from the cluster (pvecm delnode)."
    return Finding("", f"{requirement} on all nodes", remedy + advice)


def _describe_versions(nodes: Sequence[NodeVersion]) -> str:
    """Returns the nodes grouped by version, such as ``n1 has 0.2.0, n2 and n3 have 0.1.0``."""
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
