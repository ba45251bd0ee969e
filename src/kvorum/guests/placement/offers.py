"""Publishes what this node offers to guests, and reads what the other nodes have published.

A node that is off publishes nothing, so its facts are unknown.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import zlib
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from kvorum.core import lenient
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import Memo
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.model.container_config.host_access import Device
from kvorum.guests.model.fit import Offer
from kvorum.guests.model.vm_config import cpu_models
from kvorum.guests.vm.machine.machine_versions import common_types
from kvorum.store import VALUE_BYTES, Store

if TYPE_CHECKING:
    from kvorum.guests.vm.machine.starter import QemuStarter
    from kvorum.storage import Storages

KEY = "offer"
TTL_S = 90.0
LIST_DEADLINE_S = 5.0
_CONTENT = ("iso", "snippets")
_DEVICE_LINE = re.compile(r"^dev\d+:(.*)$", re.MULTILINE)


def encode(offer: Offer) -> bytes:
    """Serialize an offer for the store. The lists of files are left out if they don't fit."""
    data = zlib.compress(msgspec.msgpack.encode(offer, order="deterministic"))
    if len(data) <= VALUE_BYTES or not offer.files:
        return data
    return encode(msgspec.structs.replace(offer, files={}))


def decode(published: Mapping[str, bytes]) -> dict[str, Offer]:
    """Returns each node's offer, from the result of ``Store.published``."""
    return lenient.by_node(published, lenient.from_compressed, Offer)


def read(store: Store) -> dict[str, Offer]:
    """Returns the offer of each node that has published one."""
    return decode(store.published(KEY))


def of_node(store: Store, node: str) -> Offer:
    """Returns one node's offer. If it has published none, all of its facts are unknown."""
    data = store.published(KEY).get(node)
    return decode({node: data} if data else {}).get(node, Offer())


def own(starter: QemuStarter) -> Offer:
    """Returns this node's offer, without its files and mappings."""
    facts = starter.facts
    return Offer(
        facts.accelerator, facts.reason, facts.processor, starter.resources.bridges(),
        newest_machine=facts.machines.get("pc", ""), cpu_models=starter.cpu_models(),
        qemu_version=facts.version, machines=facts.machines, machine_types=facts.machine_types,
        has_spice=facts.has_spice, bridge_states=starter.resources.bridge_states(),
        filtering=starter.card_filter.filtering(),
    )  # fmt: skip


def common_machine_types(store: Store, starter: QemuStarter) -> list[str]:
    """Returns the versioned machine types that every node of the cluster can run, newest first."""
    facts, published = starter.facts, read(store)
    others = (published.get(node, Offer()) for node in store.membership.nodes if node != store.node)
    return common_types({*facts.machine_types, *facts.machines.values()}, (o.newest_machine for o in others))


def publisher(store: Store, starter: QemuStarter, storages: Storages) -> Reconciler:
    """Returns the reconciler of this node's offer. No event tells about a new bridge or a copied file."""
    devices = starter.host_devices
    wanted: Memo[int, frozenset[str]] = Memo(lambda version: container_devices(store))

    async def publish() -> None:
        files = await local_files(store.node, storages)
        offer = msgspec.structs.replace(own(starter), files=files, mappings=await devices.offered())
        if paths := wanted.of(store.version):
            offer = msgspec.structs.replace(offer, device_paths=await asyncio.to_thread(_present, paths))
        store.keep_published(KEY, encode(offer), TTL_S)

    changes = [
        devices.changed.watch,
        starter.card_filter.changed.watch,
        store.on_files("mapping/", cpu_models.FILE),
    ]
    return Reconciler("the node's offer", publish, on=changes, every_s=TICK_S)


def container_devices(store: Store) -> frozenset[str]:
    """Returns the paths of the devices that any container of the cluster names. Parses only those lines."""
    paths = set[str]()
    for path in store.guests().values():
        if GuestType.of_path(path) is GuestType.CONTAINER and (file := store.read(path)):
            for value in _DEVICE_LINE.findall(file.text):
                with contextlib.suppress(ValueError):  # the container's own node reports the line
                    paths.add(Device.parse(value.strip()).path)
    return frozenset(paths)


def _present(paths: Collection[str]) -> dict[str, bool]:
    """Returns whether each path is a device of this node. This call blocks."""
    present = {}
    for path in paths:
        with contextlib.suppress(OSError):
            present[path] = Path(path).is_char_device() or Path(path).is_block_device()
    return present


async def local_files(node: str, storages: Storages) -> dict[str, frozenset[str]]:
    """Returns the ISO images and snippets of each local storage that answers."""
    files = {}
    for entry in storages.config().entries:
        if not entry.shared and entry.available_on(node) and set(_CONTENT) & set(entry.content):
            with contextlib.suppress(KvorumError, TimeoutError):
                async with asyncio.timeout(LIST_DEADLINE_S):
                    volumes = await storages.content(entry.id, content=_CONTENT)
                names = {volume.volid.partition(":")[2] for volume in volumes}
                # A start also finds a file whose type of content is not enabled, but no listing does.
                files[entry.id] = frozenset(
                    names | {f"{type}/" for type in _CONTENT if type in entry.content}
                )
    return files
