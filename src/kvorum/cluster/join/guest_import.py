"""Imports a joining node's guests into the cluster, along with any storages that the cluster lacks.

A single transaction imports the guests and storages, and adds the node to corosync.conf. So a partial import
is impossible.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from kvorum.api.access import read_users
from kvorum.api.tasks.scheduler import FILE as JOBS
from kvorum.backup import snapshot_jobs
from kvorum.backup.jobs import JOB_TYPE
from kvorum.core import sections
from kvorum.core.guest_types import named
from kvorum.guests.model import checks, firewall, waivers
from kvorum.storage import StorageConfig, StorageEntry, identities
from kvorum.storage.kinds.pbs import keyring
from kvorum.storage.kinds.pbs.settings import KEY, MASTER_KEY
from kvorum.store import Store

_VOLUME = re.compile(
    r"^(?:(?:ide|sata|scsi|virtio|efidisk|tpmstate|unused|mp)\d+|vmstate|rootfs):"
    r"[ \t]*+(?:.*,)?(?:file=|volume=)?([A-Za-z][\w.-]*):",
    re.MULTILINE,
)
_VMID = re.compile(r"[1-9]\d{2,8}")
MAX_BYTES = 1 << 20
_CLUSTER_RULES = "firewall/cluster.fw"
_RULES_NOTE = (
    "the cluster has got the aliases, IP sets and security groups of this node's cluster.fw, unless it has "
    "their names. It has got the rules and options only if it had no cluster.fw; check the firewall"
)


@dataclass(frozen=True, slots=True)
class GuestImport:
    """The data that a joining node brings along: its VMs' configurations by vmid, and its storage.cfg."""

    guests: Mapping[str, str] = field(default_factory=dict)
    storages: str = ""
    identities: Mapping[str, str] = field(default_factory=dict)
    """The text of each guest's file in ``identities/``, if the guest has one."""
    containers: Mapping[str, str] = field(default_factory=dict)
    """The containers' configurations by vmid."""
    rules: Mapping[str, str] = field(default_factory=dict)
    """The text of each guest's firewall rules, if the guest has any."""
    waivers: Mapping[str, str] = field(default_factory=dict)
    """What each guest does without, such as ``backup ha``."""
    checks: Mapping[str, str] = field(default_factory=dict)
    """The text of each guest's check, if the guest has one."""

    @property
    def configurations(self) -> dict[str, str]:
        """The configurations of both types of guests, by vmid."""
        return {**self.guests, **self.containers}

    def text(self) -> str:
        """Returns this data as JSON for the join request."""
        mappings = {
            "guests": self.guests,
            "containers": self.containers,
            "identities": self.identities,
            "rules": self.rules,
            "waivers": self.waivers,
            "checks": self.checks,
        }
        return json.dumps({"storages": self.storages, **{key: dict(each) for key, each in mappings.items()}})


def read_import(text: str | None) -> GuestImport:
    """Parse the JSON that a joining node sent. Raises ``ValueError`` with a message for the user."""
    if text is None:
        return GuestImport()
    try:
        raw = json.loads(text)
        guests, storages = dict(raw["guests"]), str(raw["storages"])
        containers = dict(raw.get("containers", {}))
        both = guests | containers
        known = {vmid: str(text) for vmid, text in dict(raw.get("identities", {})).items() if vmid in both}
        rules = {vmid: str(text) for vmid, text in dict(raw.get("rules", {})).items() if vmid in both}
        waived = {vmid: str(text) for vmid, text in dict(raw.get("waivers", {})).items() if vmid in both}
        checked = {vmid: str(text) for vmid, text in dict(raw.get("checks", {})).items() if vmid in both}
    except (ValueError, KeyError, TypeError):
        raise ValueError(
            "is not a valid list of a node's guests; install the same version of Kvorum on both nodes"
        ) from None
    for vmid, configuration in (*guests.items(), *containers.items()):
        if not _VMID.fullmatch(vmid) or not isinstance(configuration, str):
            raise ValueError(f"the entry '{vmid}' is not a VM id with a configuration")
    return GuestImport(guests, storages, known, containers, rules, waived, checked)


def brought_identities(store: Store, vmids: Iterable[str], renumbered: Mapping[str, str]) -> dict[str, str]:
    """Returns ``GuestImport.identities``. A renumbered guest takes a free id, so it gets a new identity."""
    files = {vmid: store.read(identities.path(int(vmid))) for vmid in vmids if vmid not in renumbered}
    kept = {vmid: file.text for vmid, file in files.items() if file is not None}
    return kept | {new: f"{identities.new_token()}\n" for new in renumbered.values()}


def brought_rules(store: Store, vmids: Iterable[str], renumbered: Mapping[str, str]) -> dict[str, str]:
    """Returns ``GuestImport.rules``."""
    return {renumbered.get(vmid, vmid): text for vmid in vmids if (text := firewall.read(store, vmid))}


def brought_waivers(store: Store, vmids: Iterable[str], renumbered: Mapping[str, str]) -> dict[str, str]:
    """Returns ``GuestImport.waivers``."""
    found = {renumbered.get(vmid, vmid): waivers.read(store, int(vmid)) for vmid in vmids}
    return {vmid: " ".join(waived) for vmid, waived in found.items() if waived}


def brought_checks(store: Store, vmids: Iterable[str], renumbered: Mapping[str, str]) -> dict[str, str]:
    """Returns ``GuestImport.checks``."""
    found = {renumbered.get(vmid, vmid): checks.read(store, int(vmid)) for vmid in vmids}
    return {vmid: checks.render(stored, "") for vmid, stored in found.items() if stored}


def clashes(imported: GuestImport, taken: Mapping[str, str], node: str) -> list[str]:
    """Checks whether the joining node's guests have ids that the cluster already uses.

    Returns a list with one error message if they do, and an empty list otherwise. ``taken`` maps the
    cluster's vmids to the paths of their configurations.
    """
    duplicates = [
        v for v in imported.configurations if v in taken and not taken[v].startswith(f"nodes/{node}/")
    ]
    if not duplicates:
        return []
    details = ", ".join(
        f"{named([vmid], imported.containers)} (exists on {_owner(taken[vmid])})"
        for vmid in sorted(duplicates, key=int)
    )
    return [
        f"these VM ids already exist in the cluster: {details}; use --renumber to give the guests of node "
        f"'{node}' free ids"
    ]


def with_storages(cluster_text: str, imported: GuestImport, node: str) -> tuple[str, list[str]]:
    """Add the joining node's storages to the cluster's storage.cfg.

    The added storages are restricted to the joining node. If a storage's name already exists in the cluster,
    the cluster's definition wins. If both name an equal local pool, the node is added to that storage.

    Returns the file's new text, and error messages that give the reasons to refuse the join. There is a
    message for each storage that a guest of the node uses, but that would be unavailable on the node or have
    a different type or location.
    """
    cluster_config, node_config = StorageConfig.parse(cluster_text), StorageConfig.parse(imported.storages)
    cluster_storages = {entry.id: entry for entry in cluster_config.entries}
    used = {name for text in imported.configurations.values() for name in _VOLUME.findall(text)}
    refusals: list[str] = []
    config = cluster_config
    for entry in node_config.entries:
        existing = cluster_storages.get(entry.id)
        if existing is None:
            added = StorageEntry(entry.type, entry.id, {**entry.options, "nodes": node}, entry.kind)
            config = replace(config, entries=(*config.entries, added))
        elif _lacks_only_node(existing, entry, node):
            config = config.update(entry.id, {"nodes": ",".join(sorted({*existing.nodes, node}))})
        elif entry.id in used and _location(existing) != _location(entry):
            refusals.append(
                f"storage '{entry.id}' is {_location(entry)} on node '{node}', but {_location(existing)} "
                "in the cluster, and guests have disks on it; rename it first"
            )
        elif entry.id in used and not existing.available_on(node):
            refusals.append(
                f"storage '{entry.id}' of the cluster is not available on node '{node}', and guests have "
                f"disks on it; allow the node (pvesm set {entry.id} --nodes …)"
            )
    missing = sorted(used - {entry.id for entry in node_config.entries} - cluster_storages.keys())
    refusals += [
        f"storage '{name}' does not exist, but guests have disks on it; add it first" for name in missing
    ]
    return cluster_text if config is cluster_config else config.render(), refusals


def _lacks_only_node(existing: StorageEntry, own: StorageEntry, node: str) -> bool:
    """Returns whether the cluster's storage is the node's own pool, but is meant for other nodes."""
    is_equal = own.type in ("lvmthin", "zfspool") and _location(existing) == _location(own)
    is_usable = own.available_on(node) and not (existing.disabled or existing.shared or existing.error)
    return is_equal and is_usable and not existing.available_on(node)


def lost_storage_warnings(cluster_text: str, node_text: str, node: str) -> list[str]:
    """Returns a warning for each storage that the node loses by joining, because the cluster lacks it.

    Each warning includes the command that adds the storage again. ``cluster_text`` is the text of the
    cluster's storage.cfg, and ``node_text`` is the text of the node's storage.cfg.

    There is also a warning for each storage that loses only its encryption.
    """
    cluster_storages = {entry.id: entry for entry in StorageConfig.parse(cluster_text).entries}
    own = StorageConfig.parse(node_text).entries
    unencrypted = [
        f"storage '{entry.id}' of the cluster does not encrypt backups, as this node's did; to go on "
        f"encrypting, run 'pvesm set {entry.id} --{KEY} FILE' with its key in /etc/pve/{keyring.OLD_KEYS}"
        for entry in own
        if KEY in entry.options and KEY not in cluster_storages.get(entry.id, entry).options
    ]
    return unencrypted + [
        (
            f"storage '{entry.id}' of this node is not in the cluster; to add it again, run: pvesm add "
            f"{entry.type} "
        )
        + " ".join([entry.id, *_options(entry), "--nodes", node])
        for entry in own
        if entry.id not in cluster_storages
    ]


def lost_settings_warnings(store: Store, *, keeps_guests: bool = False) -> list[str]:
    """Returns warnings that list the settings that this node loses by joining, such as its HA resources."""

    def entries(path: str) -> tuple[sections.Section, ...]:
        file = store.read(path)
        return sections.parse(file.text) if file is not None else ()

    names_by_kind = {
        "backup jobs": [job.id for job in entries(JOBS) if job.type == JOB_TYPE],
        "snapshot jobs": list(snapshot_jobs.snapshot_jobs(store)),
        "HA resources": [f"{resource.type}:{resource.id}" for resource in entries("ha/resources.cfg")],
        "pools": sorted(read_users(store).pools),
        "networks for guests": [vnet.id for vnet in entries("sdn/vnets.cfg")],
        "port forwards": [forward.id for forward in entries("sdn/forwards.cfg")],
        "firewall rules": [p for p in (_CLUSTER_RULES, f"nodes/{store.node}/host.fw") if store.read(p)],
    }
    notes = []
    if keeps_guests and store.guests():
        names_by_kind |= {"backup jobs": [], "snapshot jobs": [], "pools": []}
        if _CLUSTER_RULES in names_by_kind["firewall rules"]:
            names_by_kind["firewall rules"].remove(_CLUSTER_RULES)
            notes.append(_RULES_NOTE)
    return notes + [
        f"the {kind} of this node were not taken into the cluster: {', '.join(names)}; add them again if "
        "you need them"
        for kind, names in names_by_kind.items()
        if names
    ]


def _options(entry: StorageEntry) -> list[str]:
    files = {KEY: keyring.KEY_FILE, MASTER_KEY: keyring.MASTER_FILE}
    keys = {key: f"/etc/pve/{files[key].format(name=entry.id)}" for key in files if key in entry.options}
    options = {**entry.options, **keys}
    return [w for k, v in options.items() if k != "nodes" for w in (f"--{k}", f"'{v or 1}'")]


def _location(entry: StorageEntry) -> str:
    options = entry.options
    if "server" in options:  # the path of a network storage is only its mount point
        folder = options.get("export") or options.get("share", "") + options.get("subdir", "")
        location = f"{options['server']}:{folder}"
    elif entry.type == "cephfs":
        location = f"{options.get('monhost', '')}:{options.get('fs-name', '')}{options.get('subdir', '/')}"
    else:
        group = "/".join(options[key] for key in ("vgname", "thinpool") if key in options)
        location = entry.path or options.get("pool") or group
    return f"{entry.type} {location}".strip()


def _owner(path: str) -> str:
    return f"node {path.split('/')[1]}"
