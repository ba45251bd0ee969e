"""Names the guests and snapshots that depend on a storage, a volume, a mapping or a disk's place."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from kvorum.api.declaration import Context
from kvorum.core.dependents import Dependent, Effect, Subject, SubjectType
from kvorum.core.guest_types import CONFIG_PATH, GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.model import snapshot_tree
from kvorum.guests.model.claims import ConfigurationClaims, parts_of_holder
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.config.pending import SECTION
from kvorum.guests.model.configs import parse_config
from kvorum.guests.operations.disk_move import forecast
from kvorum.guests.operations.disk_move.options import snapshots_with
from kvorum.guests.operations.mapping_users import guests_using
from kvorum.guests.vm.passthrough import mappings
from kvorum.storage import Storages, names
from kvorum.storage.claims import Claim

_NEEDED_TO_START = ("cdrom", "cicustom", "hookscript", "vmstate")


async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
    """Returns the dependents in the guests' configurations."""
    match subject.type:
        case SubjectType.STORAGE:
            start = f"{subject.id}:"
            claims = await ConfigurationClaims(ctx.store).claims([start])
            return _claiming(claim for claim in claims if claim.name.startswith(start))
        case SubjectType.VOLUME:
            volume = VolumeId.parse(subject.id if ":" in subject.id else f"{subject.storage}:{subject.id}")
            if names.content(volume) == "backup":  # saves a search for each backup that a script deletes
                return ()
            found = await ctx.service(Storages).volumes.claims([volume], only=ConfigurationClaims.label)
            return _claiming(found[volume])
        case SubjectType.MAPPING:
            kind, _, name = subject.id.partition("/")
            vmids = guests_using(ctx.store, mappings.Kind(kind), name)
            return [Dependent.guest(Effect.CANNOT_START, GuestType.VM, vmid) for vmid in vmids]
        case SubjectType.GUEST:
            return _snapshots(ctx, subject.vmid)
        case SubjectType.DISK:
            return [*_after_move(forecast.of(ctx, subject))]
    return ()


def _claiming(claims: Iterable[Claim]) -> list[Dependent]:
    """Returns each guest or snapshot once, with its settings that name one of the volumes."""
    parts: dict[tuple[int, GuestType, Effect, str], list[str]] = {}
    for claim in claims:
        path, section, key = parts_of_holder(claim.holder)
        if (guest := CONFIG_PATH.fullmatch(path)) is None or (effect := _effect(section, key)) is None:
            continue
        is_snapshot = effect is Effect.SNAPSHOT_BREAKS
        place = int(guest["vmid"]), GuestType.of_path(path), effect, section if is_snapshot else ""
        parts.setdefault(place, []).append(section if is_snapshot else key)
    return [
        Dependent.guest(effect, type, vmid, ", ".join(dict.fromkeys(keys)))
        for (vmid, type, effect, _), keys in sorted(parts.items(), key=lambda item: item[0][0])
    ]


def _effect(section: str, key: str) -> Effect | None:
    """A comment claims a volume too, but nothing breaks without that volume."""
    if key.startswith("unused"):
        return None if section else Effect.LOSES_UNUSED_DISK
    if not (is_disk_key(key) or key in _NEEDED_TO_START) or ":" in section:
        return None
    return Effect.CANNOT_START if section in ("", SECTION) else Effect.SNAPSHOT_BREAKS


def _snapshots(ctx: Context, vmid: int) -> list[Dependent]:
    if (path := ctx.store.guests().get(str(vmid))) is None or (file := ctx.store.read(path)) is None:
        return []
    return [
        _snapshot(Effect.SNAPSHOT_GOES, vmid, name)
        for name in snapshot_tree.names_of(parse_config(vmid, file.text, path))
        if not snapshot_tree.is_point_name(name)
    ]


def _after_move(move: forecast.Move) -> Iterator[Dependent]:
    config = move.config
    if move.ends_snapshots:
        yield Dependent.guest(Effect.NO_SNAPSHOTS, config.type, config.vmid)
    for name in () if move.is_in_place else snapshots_with(config, move.volume):
        if not snapshot_tree.is_point_name(name):
            yield _snapshot(Effect.SNAPSHOT_STAYS, config.vmid, name)


def _snapshot(effect: Effect, vmid: int, name: str) -> Dependent:
    return Dependent(effect, name, ((f"/vms/{vmid}", "VM.Audit"),))
