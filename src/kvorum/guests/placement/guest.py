"""Describes a guest for ``judge``, with the needs of its type. Does no I/O."""

from __future__ import annotations

from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from functools import cached_property

from kvorum.core.ids import VolumeId
from kvorum.guests.container.needs import ContainerNeeds
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.references import VolumeReference, distinct_references
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.fit import Needs, Node, Offer, Run, local_disks
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.needs import VmNeeds
from kvorum.storage import StorageEntry


def needs_of(config: GuestConfig) -> Needs:
    """Returns what a guest needs with its current settings."""
    if isinstance(config, VmConfig):
        return VmNeeds(config)
    assert isinstance(config, ContainerConfig)
    return ContainerNeeds(config)


@dataclass(frozen=True)
class Guest:
    """A guest on its present node. The object caches what it parses, so reuse it to judge several nodes."""

    config: GuestConfig
    node: str
    storages: Mapping[str, StorageEntry]
    """The cluster's storages by id. A storage that is not listed counts as local."""
    run: Run | None = None

    def is_shared(self, storage: str) -> bool:
        """Returns whether all nodes that have the storage see the same data."""
        return storage in self._shared

    @cached_property
    def _shared(self) -> frozenset[str]:
        return frozenset(name for name, entry in self.storages.items() if entry.shared)

    @cached_property
    def local_disks(self) -> dict[str, Disk]:
        """The disks that a replica must contain, by key."""
        return local_disks(self.config, self._shared)

    @cached_property
    def references(self) -> list[VolumeReference]:
        """The references to volumes, also in pending changes and snapshots."""
        return distinct_references(self.config, self.restore_points)

    @cached_property
    def restore_points(self) -> frozenset[str]:
        """The snapshots that are restore points."""
        return frozenset(tree.restore_points(self.config))

    @cached_property
    def now(self) -> Needs:
        """What the guest needs with its current settings."""
        return needs_of(self.config)

    @cached_property
    def at_boot(self) -> Needs:
        """What the guest needs at its next start, which applies the pending changes."""
        return needs_of(self.config.applied()) if self.config.pending else self.now


@dataclass(frozen=True, slots=True)
class Demands:
    """The storages, bridges, files, mappings and devices that ``judge`` may look up. It ignores others."""

    storages: frozenset[str]
    bridges: frozenset[str]
    files: frozenset[VolumeId]
    mappings: frozenset[str]
    device_paths: frozenset[str]

    @classmethod
    def of(cls, guest: Guest) -> Demands:
        """Collects the names from the guest's settings, pending changes and snapshots."""
        both = (guest.now, guest.at_boot)
        snippets = {volume for needs in both for _, volume in needs.snippets}
        return cls(
            frozenset(volume.storage for volume in (*snippets, *(ref.volume for ref in guest.references))),
            frozenset(bridge for needs in both for bridge in needs.bridges.values()),
            frozenset(snippets | {ref.volume for ref in guest.references if not ref.is_owned}),
            frozenset(
                device.mapping for needs in both for device in needs.devices.values() if device.mapping
            ),
            frozenset(path for needs in both for path in needs.device_paths.values()),
        )

    def profile(self, name: str, offer: Offer, storages: Mapping[str, StorageEntry]) -> Hashable:
        """Returns what the node ``name`` has of these demands.

        Nodes with equal profiles and replicas get the same verdict, apart from the wording of its messages.
        """
        node = Node(name, offer)
        return (
            offer.accelerator,
            offer.processor,
            None if offer.cpu_models is None else frozenset(offer.cpu_models.items()),
            None if offer.mappings is None else tuple(offer.mappings.get(id) for id in sorted(self.mappings)),
            frozenset((path, offer.device_paths.get(path)) for path in self.device_paths),
            None if offer.bridges is None else offer.bridges & self.bridges,
            frozenset((volume, node.has(volume)) for volume in self.files),
            frozenset(id for id in self.storages if id in storages and storages[id].available_on(name)),
        )
