"""Tracks which formats and protocols each node supports, so that a cluster can mix versions. Does no I/O.

If older versions can't read your new format or protocol, add a ``Feature`` to ``FEATURES``. Before you use
the feature, check the nodes with ``kvorum.store.node_versions``::

    versions = node_versions(store)
    if not versions.all_have(CLUSTER_UPDATES):
        raise KvorumError(versions.missing_feature_message(CLUSTER_UPDATES))
        # An update of the whole cluster needs Kvorum 0.3 on all nodes; n3 has 0.2.0.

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
from dataclasses import asdict, dataclass, field

NODE_RECORD_KEY = "node"
"""The key under which a node publishes its status, version and features in the store."""
OLDEST_PEER = "0.4"
"""The oldest release beside which HA, migration and replication work. That is the previous release.

Beside an older one, only the store, quorum, the page and running guests must work. So HA, migration and
replication need not check a feature that this release has. Only what keeps a guest from running twice
still checks (``old_manager_message``). packaging/debian/preinst repeats the value.
"""


@dataclass(frozen=True, slots=True)
class Feature:
    """A format or protocol that older releases of Kvorum do not support."""

    name: str
    """The identifier that nodes publish for this feature. Never reuse it for another feature."""
    title: str
    """The feature's name in error messages, such as ``High availability``."""
    since: str
    """The first version of Kvorum that supports the feature, such as ``0.2``."""


SIGNED_PARAMETERS = Feature("signed-parameters", "Requests between nodes with signed parameters", "0.2")
HIGH_AVAILABILITY = Feature("high-availability", "High availability", "0.2")
COMPRESSED_RECORDS = Feature("compressed-records", "Reports about many guests of one node", "0.2")
REPLICATION = Feature("replication", "Replication", "0.2")
GENERATIONS = Feature("replicated-generations", "A new vmgenid for replicated VMs", "0.2")
EXACT_VMA_HEADER = Feature("exact-vma-header", "A backup with the exact sizes in its header", "0.3")
LATE_WATCHDOGS = Feature("late-watchdogs", "A longer wait for a slow watchdog", "0.3")
FENCE_SETTINGS = Feature("fence-settings", "This setting of a fence device", "0.3")
METRIC_SERVERS = Feature("metric-servers", "A metric server", "0.3")
PROBLEM_REPORTS = Feature("problem-reports", "The list of problems", "0.3")
KEPT_CPU = Feature("kept-cpu", "A live migration that keeps the VM's CPU", "0.3")
FILE_SERVER_LOCKS = Feature("file-server-locks", "Kvorum's own locks on file servers", "0.3")
DISK_IDS = Feature("disk-ids", "Disks that keep their names", "0.3")
FAILOVER_HANDOVER = Feature("failover-handover", "A failed node that ends its own failovers", "0.3")
EXTRA_POINTS = Feature("extra-points", "A restore point outside the schedule", "0.3")
REPLICA_AGE = Feature("replica-age", "A limit on the age of replicas", "0.3")
OFF_RECORDS = Feature("off-records", "A lasting record that a lost node is off", "0.3")
ORDERLY_SHUTDOWN = Feature("orderly-shutdown", "An orderly shutdown of several nodes", "0.3")
TOLERANT_FILES = Feature("tolerant-files", "A comment after a value", "0.3")
NEGATIVE_NODE_RULES = Feature("negative-node-rules", "A rule that keeps guests off nodes", "0.3")
REALM_FACTOR = Feature("realm-factor", "A second factor for all users of a realm", "0.3")
SHARED_BLOCK_STORAGE = Feature("shared-block-storage", "A shared storage of this type", "0.3")
MOVED_SNAPSHOTS = Feature("moved-snapshots", "A migration with snapshots", "0.3")
REPLICATED_SNAPSHOTS = Feature("replicated-snapshots", "The replication of snapshots", "0.3")
NEW_CERTIFICATES = Feature("new-certificates", "An EFI disk with the certificates of 2023", "0.3")
BACKUP_SERVER = Feature("backup-server", "A storage on a Proxmox Backup Server", "0.3")
PASSTHROUGH = Feature("passthrough", "A PCI device, a mapping or a shared directory", "0.3")
CLUSTER_UPDATES = Feature("cluster-updates", "An update of the whole cluster", "0.3")
SET_ASIDE_FILES = Feature("set-aside-files", "Keeping the files that an adoption replaces", "0.4")
COPY_RECORDS = Feature("copy-records", "A record of a VM's copies", "0.4")
DAMAGED_DISKS = Feature("damaged-disks", "A failover because of a damaged disk", "0.4")
INSTANCE_IDS = Feature("instance-ids", "A stored instance id for cloud-init", "0.4")
MOVING_IN = Feature("moving-in", "A move from Proxmox VE", "0.4")
SYNC_REPLICATION = Feature("sync-replication", "Synchronous replication", "0.4")
ENCRYPTED_BACKUPS = Feature("encrypted-backups", "Encryption on a Proxmox Backup Server", "0.4")
CONTAINERS = Feature("containers", "A container", "0.4")
NOTIFICATION_PRESETS = Feature("notification-presets", "A preset for a chat or push service", "0.4")
PACKAGE_FILES = Feature("package-files", "An update from a package file", "0.4")
DISCARD_DEFAULT = Feature("discard-default", "A storage's setting 'discard'", "0.4")
FIREWALL = Feature("firewall", "The firewall", "0.4")
DISK_STATES = Feature("disk-states", "The history of a guest's disks", "0.5")
FEATURES: tuple[Feature, ...] = (
    SIGNED_PARAMETERS,
    HIGH_AVAILABILITY,
    COMPRESSED_RECORDS,
    REPLICATION,
    GENERATIONS,
    EXACT_VMA_HEADER,
    LATE_WATCHDOGS,
    FENCE_SETTINGS,
    PROBLEM_REPORTS,
    KEPT_CPU,
    FILE_SERVER_LOCKS,
    DISK_IDS,
    FAILOVER_HANDOVER,
    EXTRA_POINTS,
    REPLICA_AGE,
    OFF_RECORDS,
    ORDERLY_SHUTDOWN,
    TOLERANT_FILES,
    NEGATIVE_NODE_RULES,
    REALM_FACTOR,
    SHARED_BLOCK_STORAGE,
    MOVED_SNAPSHOTS,
    REPLICATED_SNAPSHOTS,
    NEW_CERTIFICATES,
    BACKUP_SERVER,
    PASSTHROUGH,
    CLUSTER_UPDATES,
    METRIC_SERVERS,
    SET_ASIDE_FILES,
    COPY_RECORDS,
    DAMAGED_DISKS,
    INSTANCE_IDS,
    MOVING_IN,
    SYNC_REPLICATION,
    ENCRYPTED_BACKUPS,
    CONTAINERS,
    NOTIFICATION_PRESETS,
    PACKAGE_FILES,
    DISCARD_DEFAULT,
    FIREWALL,
    DISK_STATES,
)
"""The features that were added after 0.1.0.

Only append to this list. Older nodes check these names, also those that this version no longer checks.
"""


@dataclass(frozen=True, slots=True)
class Advertised:
    """The Kvorum version and the features that a node has published.

    The node's version.json holds a copy of these values.
    """

    version: str = ""
    """The node's version of Kvorum; empty if the node has published nothing."""
    features: tuple[str, ...] | None = None
    """The names of the supported features; ``None`` if the node's version is too old to publish them."""


@dataclass(frozen=True, slots=True)
class NodeVersion:
    """A node of the cluster with its last published version and features."""

    node: str
    online: bool
    advertised: Advertised


@dataclass(frozen=True, slots=True)
class NodeVersions:
    """The versions and features of all nodes of the cluster, sorted by node name."""

    nodes: Sequence[NodeVersion] = field(default_factory=tuple)

    def all_have(self, feature: Feature) -> bool:
        """Returns whether all nodes, including offline ones, support the feature."""
        return not self._nodes_lacking(feature)

    def has(self, node: str, feature: Feature) -> bool:
        """Returns whether one node supports the feature."""
        return all(entry.node != node for entry in self._nodes_lacking(feature))

    def missing_feature_message(self, feature: Feature) -> str:
        """Returns a message that names the nodes that lack the feature, or "" if all nodes support it."""
        return _needs(f"{feature.title} needs Kvorum {feature.since}", self._nodes_lacking(feature))

    def too_old_message(self, activity: str, *, only_known: bool = False) -> str:
        """Returns a message that names the nodes older than ``OLDEST_PEER``, or "" if there are none.

        ``activity`` is what has to wait, such as ``Migration``. An offline node of unknown version is too
        old, because 0.1.0 recorded no version. An online one has just joined, and will soon publish it.
        With ``only_known``, no node of unknown version counts.
        """
        old = [
            entry
            for entry in self.nodes
            if version_key(entry.advertised.version) < version_key(OLDEST_PEER)
            and (entry.advertised.version or not (entry.online or only_known))
        ]
        message = _needs(f"{activity} needs Kvorum {OLDEST_PEER} or later", old)
        online = [entry.node for entry in old if entry.online]
        return f"{message} Upgrade {_names(online)}." if online else message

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
    return Advertised(version, tuple(feature.name for feature in FEATURES))


def version_file_path(node: str) -> str:
    """Returns the store path of a node's version.json, which records the node's version and features.

    The file is removed together with the node's folder.
    """
    return f"nodes/{node}/version.json"


def render_version_file(advertised: Advertised) -> str:
    """Returns the text of a node's version.json, with the node's version and features."""
    return json.dumps(asdict(advertised)) + "\n"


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


def _needs(requirement: str, lacking: Sequence[NodeVersion]) -> str:
    """Returns a message that names the nodes that fail a requirement, or "" if there are none."""
    if not lacking:
        return ""
    online = [entry for entry in lacking if entry.online]
    offline = [entry for entry in lacking if not entry.online]
    parts = [_describe_versions(online)] if online else []
    parts += [f"{entry.node} is off and {_describe_last_version(entry.advertised)}" for entry in offline]
    message = f"{requirement} on all nodes; {', '.join(parts)}."
    if offline:
        names = " and ".join(entry.node for entry in offline)
        message += f" Upgrade {names} after the next start, or remove it from the cluster (pvecm delnode)."
    return message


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
