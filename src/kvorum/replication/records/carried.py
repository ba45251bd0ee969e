"""Decides which of a guest's snapshots a replica carries, and in which steps they are sent. Does no I/O.

A replica's volume has a guest's snapshot under the snapshot's own name. Names are used again, so the
replica's record also has a *label* for each: the snapshot's time, and the drive as which it has the volume.
Saved memory is a volume of its own, which has a label but no snapshot.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Mapping

import msgspec

from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.operations.migration.history import Step
from kvorum.replication.records.replica import Labels, Replica
from kvorum.storage.names import owner

MEMORY, TPM = "vmstate", "tpmstate0"
START = "(start)"
"""Stands for what the target's volume contains before the first step."""
_ID_BYTES = 4


def is_memory(labels: Labels) -> bool:
    """Returns whether these are the labels of a volume with saved memory."""
    return any(label.endswith(f"/{MEMORY}") for label in labels.values())


def labels_of(config: GuestConfig, shared: Collection[str]) -> dict[str, dict[str, str]]:
    """Returns the labels of the user's complete snapshots, for each local volume that they name."""
    by_volume: dict[str, dict[str, str]] = {}
    for name, snapshot in _complete(config).items():
        volumes = {key: disk.volume for key, disk in snapshot.disks.items() if not is_cloudinit(disk)}
        for key, volume in {**volumes, MEMORY: snapshot.memory}.items():
            if volume is not None and volume.storage not in shared:
                by_volume.setdefault(str(volume), {})[name] = f"{snapshot.taken_at}/{key}"
    return by_volume


def _complete(config: GuestConfig) -> dict[str, tree.Snapshot]:
    return {
        name: snapshot
        for name, snapshot in tree.snapshots(config).items()
        if not tree.is_restore_point(snapshot) and snapshot.step in (None, tree.Step.ROLL_BACK)
    }


def wanted(config: GuestConfig, shared: Collection[str], keys: Collection[str]) -> dict[str, Labels]:
    """Returns the labels that a replica of the disks ``keys`` should have.

    A disk's labels are under its key. Those of a volume that only snapshots need are under the volume's id.
    """
    attached, result = {disk.file: key for key, disk in config.disks.items()}, dict[str, Labels]()
    excluded = {
        disk.file
        for snapshot in tree.snapshots(config).values()
        for disk in snapshot.disks.values()
        if not disk.flag("replicate", True)
    }
    foreign = {
        str(snapshot.memory)
        for snapshot in tree.snapshots(config).values()
        if snapshot.memory is not None and owner(snapshot.memory) != config.vmid
    }
    for volume, labels in labels_of(config, shared).items():
        if attached.get(volume, "") in keys:
            result[attached[volume]] = labels
        elif volume not in {*attached, *excluded, *foreign}:
            result[volume] = labels
    return result


def sendable(config: GuestConfig, shared: Collection[str]) -> frozenset[str]:
    """Returns the snapshots that a replica has once its job has run."""
    keys = {key: disk.file for key, disk in config.disks.items() if disk.flag("replicate", True)}
    sent = {keys.get(key, key) for key in wanted(config, shared, keys)}
    lost = {
        name for volume, labels in labels_of(config, shared).items() if volume not in sent for name in labels
    }
    for name, snapshot in _complete(config).items():
        whole = (disk.volume for disk in snapshot.whole_disks.values() if disk.file not in keys.values())
        lost |= {name for volume in whole if volume is not None and volume.storage not in shared}
    return frozenset(_complete(config).keys() - lost)


def best_volume(replica: Replica, labels: Labels, volumes: Collection[str]) -> str:
    """Returns the first of ``volumes`` that has the most of these labels, or "" if none has any."""
    counts = {volume: len(labels.items() & replica.snapshots.get(volume, {}).items()) for volume in volumes}
    return max((volume for volume in counts if counts[volume]), key=counts.__getitem__, default="")


def pruned(replica: Replica, wanted: Mapping[str, Labels], keys: Collection[str]) -> Replica:
    """Returns the record in which each snapshot that must be deleted has an empty label.

    ``wanted`` is the result of ``wanted`` for the disks ``keys``. A volume with the snapshots of another disk
    leaves ``Replica.volumes``. ``Replica.kept`` gets the volumes that only snapshots still need.
    """
    everywhere = {item for labels in wanted.values() for item in labels.items()}
    snapshots = {
        volume: {name: label if (name, label) in everywhere else "" for name, label in labels.items()}
        for volume, labels in replica.snapshots.items()
    }
    volumes = {
        key: entry
        for key, entry in replica.volumes.items()
        if key in keys and everywhere & snapshots.get(entry[0], {}).items() <= wanted.get(key, {}).items()
    }
    current = {key: volume for key, (volume, _) in volumes.items()}
    others = [name for name in snapshots if name not in current.values() and _can_stand_alone(replica, name)]
    lacking = (labels for key, labels in wanted.items() if missing(replica, current.get(key, ""), labels))
    kept = {best_volume(replica, labels, others) for labels in lacking} - {""}
    return msgspec.structs.replace(replica, volumes=volumes, snapshots=snapshots, kept=tuple(sorted(kept)))


def _can_stand_alone(replica: Replica, volume: str) -> bool:
    """Returns whether a guest can use a volume as it is. swtpm needs a raw one."""
    is_tpm = any(label.endswith(f"/{TPM}") for label in replica.snapshots.get(volume, {}).values())
    return not (is_tpm and volume.endswith(".qcow2"))


def missing(replica: Replica, volume: str, labels: Labels) -> set[str]:
    """Returns the snapshots in ``labels`` that a volume of the replica lacks."""
    return {name for name, label in labels.items() if replica.snapshots.get(volume, {}).get(name) != label}


class Holding(msgspec.Struct, frozen=True):
    """What a guest would have of its snapshots after a switch to a replica's newest restore point."""

    names: frozenset[str] = frozenset()
    """The snapshots of which the replica has all local volumes."""
    volumes: Mapping[str, str] = {}
    """The replica's volume for each local volume that these snapshots name."""


def holding(
    config: GuestConfig, shared: Collection[str], replica: Replica, keys: Mapping[str, str] | None = None
) -> Holding:
    """Returns which snapshots in ``config`` a replica has.

    ``keys`` maps each disk's key in ``config`` to its key in the replica, if these may differ.
    """
    disks = replica.newest.disks if replica.newest else {}
    candidates = [name for name in (*disks.values(), *replica.kept) if _can_stand_alone(replica, name)]
    if keys is not None:
        disks = {key: disks[then] for key, then in keys.items()}
    names, volumes, by_volume = set(_complete(config)), {}, labels_of(config, shared)
    attached = {disk.file: key for key, disk in config.disks.items() if key in disks}
    for volume, labels in by_volume.items():
        own = [disks[attached[volume]]] if volume in attached else []
        volumes[volume] = best_volume(replica, labels, [*own, *candidates])
        names -= missing(replica, volumes[volume], labels)
    # A snapshot uses the present copy of a disk that has no snapshots, such as a read-only one.
    read_only, whole = {}, {name: each.whole_disks for name, each in _complete(config).items()}
    for ref in volume_references(config):
        is_local = ref.is_owned and ref.volume.storage not in shared
        is_read_only = tree.is_never_written(ref.key, ref.disk) or ref.key in whole.get(ref.snapshot, ())
        is_read_only &= ref.snapshot not in by_volume.get(ref.disk.file, ())
        if ref.snapshot and is_local and is_read_only and not is_cloudinit(ref.disk):
            if ref.disk.file in attached:
                read_only[ref.disk.file] = disks[attached[ref.disk.file]]
            else:
                names.discard(ref.snapshot)
    needed = {volume: volumes[volume] for volume, labels in by_volume.items() if names & labels.keys()}
    return Holding(frozenset(names), read_only | needed)


def encode_ids(config: GuestConfig, names: Collection[str]) -> bytes:
    """Returns a short form of some snapshots, for a replica's announcement."""
    return b"".join(
        _id(snapshot) for name, snapshot in sorted(tree.snapshots(config).items()) if name in names
    )


def announced(config: GuestConfig, ids: bytes) -> frozenset[str]:
    """Returns the snapshots in ``config`` that the result of ``encode_ids`` has."""
    known = {ids[at : at + _ID_BYTES] for at in range(0, len(ids), _ID_BYTES)}
    return frozenset(name for name, snapshot in _complete(config).items() if _id(snapshot) in known)


def _id(snapshot: tree.Snapshot) -> bytes:
    return zlib.crc32(f"{snapshot.name}/{snapshot.taken_at}".encode()).to_bytes(_ID_BYTES)


def steps(
    origins: Mapping[str, str], held: Collection[str], sizes: Mapping[str, int], *, any_rollback: bool
) -> list[Step] | None:
    """Returns the steps that give a volume the states in ``origins`` (see ``history.states``).

    The volume has the states ``held`` already. ``sizes`` has the sizes of ``START``, of the other states, and
    of those in ``held`` that may serve as a base. A volume shrinks only by a rollback, so the result is
    ``None`` if a state is smaller than every possible base.
    """
    result: list[Step] = []
    for state, origin in origins.items():
        if state in held:
            continue
        previous = result[-1].state if result else START
        there = [*(step.state for step in reversed(result)), *(name for name in held if name in sizes), START]
        # START has all changes that earlier runs have sent, so it is nearer than the state's origin.
        first = origin if result and any_rollback and origin in there else previous
        candidates = [first, *there] if any_rollback else [first]
        if (base := next((name for name in candidates if sizes[name] <= sizes[state]), None)) is None:
            return None
        result.append(Step(state, sizes[state], base, base != previous))
    return result


def too_large(order: Collection[str], sizes: Mapping[str, int]) -> set[str]:
    """Returns the states that are larger than a later one. Only a rollback can shrink a volume."""
    measured = [state for state in order if state in sizes]
    return {
        state
        for at, state in enumerate(measured)
        if sizes[state] > min(map(sizes.__getitem__, measured[at:]))
    }
