"""Reads the firewall's state from the store: the texts that are in force, and whether they apply to nodes.

    if is_armed(store):
        cluster = resolve_cluster(parse_cluster(text_in_force(store, CLUSTER_FILE)))

Both answers change with the files below ``firewall/`` and with host.fw, and when ``trial_left_s`` has passed.
"""

from __future__ import annotations

import functools
import time
from collections.abc import Callable
from dataclasses import dataclass

from kvorum.core import plain_text
from kvorum.core.guest_types import DEFAULTS_FILE, OLD_DEFAULTS, TODAYS_DEFAULTS
from kvorum.network.firewall import options, trial, vnet_sets
from kvorum.network.firewall.document import Document, Level, document_of
from kvorum.network.firewall.model import (
    CLUSTER_FILE,
    GUEST_FILE,
    HOST_FILE,
    ClusterFirewall,
    GuestFirewall,
    HostFirewall,
)
from kvorum.network.firewall.parse import parse_cluster, parse_guest, parse_host
from kvorum.network.firewall.resolve import Names, resolve_cluster, resolve_guest, resolve_host
from kvorum.store import Edit, Store
from kvorum.store.node_versions import has_older_node

CONSENT_FILE = "firewall/consent"
"""Says whether the administrator knows that ``enable`` in cluster.fw has an effect.

The file is missing until cluster.fw enables the firewall for the first time.
"""
GIVEN, AWAITED = "given\n", "awaited\n"
CONFIRM = "pvesh set /cluster/firewall/options --enable 1"

Reader = Callable[[str], str]
"""Returns the text of a file in /etc/pve. A missing file is empty."""


def reader(store: Store) -> Reader:
    """Returns the reader of the files as they are stored."""
    return lambda path: file.text if (file := store.read(path)) else ""


def trial_left_s(store: Store) -> float | None:
    """Returns the seconds until a change on trial is undone, or ``None`` if there is no such change."""
    if (pending := trial.decode(store.read(trial.FILE))) is None:
        return None
    return trial.left_s(pending, time.time())


def in_force(store: Store, path: str) -> Callable[[], str]:
    """Returns a function that computes a file's present text, without a change whose trial has ended.

    A node without quorum can't undo such a change in the file, and must still stop enforcing it.
    """
    data = file.data if (file := store.read(path)) else b""
    pending = trial.decode(store.read(trial.FILE))
    if pending is not None and path in pending.files and not trial_left_s(store):
        return lambda: plain_text.decode(pending.files[path].undone(data))
    return lambda: plain_text.decode(data)


def text_in_force(store: Store, path: str) -> str:
    """Like ``in_force``, for a short file or in a thread."""
    return in_force(store, path)()


def is_armed(store: Store) -> bool:
    """Returns whether ``enable: 1`` in cluster.fw may take effect on the nodes."""
    return has_consent(text_in_force(store, CONSENT_FILE))


def has_consent(text: str) -> bool:
    """Returns whether the text of ``CONSENT_FILE`` arms the firewall."""
    return text.strip() == GIVEN.strip()


@functools.lru_cache(maxsize=2)
def enables(cluster_text: str) -> bool:
    """Returns whether the text of cluster.fw asks for the nodes' firewall."""
    return bool(options.read(document_of(cluster_text, Level.CLUSTER))[0].get("enable"))


def filters_nodes(read: Reader) -> bool:
    """Returns whether cluster.fw switches the nodes' rules on, and somebody has confirmed that."""
    return has_consent(read(CONSENT_FILE)) and enables(read(CLUSTER_FILE))


def lacks_defaults(store: Store) -> bool:
    """Returns whether there are rules, but nothing says yet what their missing values mean."""
    return store.read(DEFAULTS_FILE) is None and any(name.endswith(".fw") for name in store.names("firewall"))


def present_defaults(store: Store) -> str:
    """Returns the defaults of new rules: today's, unless a node would read them with the old ones."""
    return OLD_DEFAULTS if has_older_node(store) else TODAYS_DEFAULTS


def note_defaults(edit: Edit, defaults: str = "") -> None:
    """Record the defaults with the first rules. A thread must pass the ``present_defaults``."""
    if not edit.exists(DEFAULTS_FILE):
        edit.write(DEFAULTS_FILE, defaults or present_defaults(edit.store))


@dataclass(frozen=True, slots=True)
class Target:
    """One of the firewall's files."""

    level: Level
    owner: str = ""
    """The node's name or the guest's id."""
    dependents: tuple[Target, ...] = ()
    """The files that may use this one's names, after ``with_dependents``."""

    @property
    def path(self) -> str:
        """The path below /etc/pve."""
        template = {Level.CLUSTER: CLUSTER_FILE, Level.HOST: HOST_FILE, Level.GUEST: GUEST_FILE}[self.level]
        return template.format(node=self.owner, vmid=self.owner)

    def document(self, read: Reader) -> Document:
        """Returns the file's lines."""
        return document_of(read(self.path), self.level)

    def resolved(self, read: Reader) -> ClusterFirewall | HostFirewall | GuestFirewall:
        """Returns the file's contents. The alias ``local_network`` has no addresses unless it is defined."""
        shared, sets = cluster(read), vnet_sets.lookup(read)
        if self.level is Level.HOST:
            return resolve_host(parse_host(read(self.path)), shared, sets)
        return (
            resolve_guest(parse_guest(read(self.path)), shared, sets) if self.level is Level.GUEST else shared
        )

    def names(self, read: Reader, sets: vnet_sets.Lookup | None = None) -> Names:
        """Returns the names that the file may use. ``sets`` replaces the networks' IP sets."""
        own = self.resolved(read) if self.level is Level.GUEST else None
        guest = own if isinstance(own, GuestFirewall) else None
        return Names(cluster(read), guest, sets=sets or vnet_sets.lookup(read))

    def with_dependents(self, store: Store) -> Target:
        """Returns this file with its ``dependents``."""
        if self.level is not Level.CLUSTER:
            return self
        hosts = (Target(Level.HOST, node) for node in store.names("nodes"))
        guests = (Target(Level.GUEST, vmid) for vmid in sorted(store.guests()))
        return Target(self.level, dependents=(*hosts, *guests))


CLUSTER = Target(Level.CLUSTER)


def filters_node(store: Store) -> bool:
    """Returns whether the files switch the firewall on for this node's own traffic."""
    files = (CLUSTER, Target(Level.HOST, store.node))
    return is_armed(store) and all(file.resolved(reader(store)).options.enable for file in files)


def cluster(read: Reader) -> ClusterFirewall:
    """Returns the resolved cluster.fw."""
    text = read(CLUSTER_FILE)
    return _cluster(text, vnet_sets.named_in(text, vnet_sets.lookup(read)))


@functools.lru_cache(maxsize=2)
def _cluster(text: str, sets: vnet_sets.Named) -> ClusterFirewall:
    return resolve_cluster(parse_cluster(text), sets=dict(sets).get)
