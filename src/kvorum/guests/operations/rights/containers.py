"""Checks whether the caller may give settings and volumes to a container.

A container shares its node's kernel, so two rules protect the node:

- Only root sets, changes or removes what reaches the node: paths, devices, raw lines, a hookscript, and the
  features other than ``nesting``. Everybody else may send such a setting only as it is. The raw lines
  of ``program_lines`` reach nothing.
- The kernel trusts the file system that it mounts. So only root attaches a volume that is not the container's
  own already. ``volumes.py`` has the counterpart, which keeps a container's volume away from VMs.

Each function raises ``PermissionDenied``. The audit log gets its message, so that quotes no free text.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from kvorum.api.declaration import Context
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.config.model import sort_key
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.container_config import (
    Card,
    ContainerConfig,
    Features,
    RawLine,
    environment,
    program_lines,
)
from kvorum.guests.operations.rights.settings import check_cards
from kvorum.storage.names import content

_PRIVILEGES = {
    "VM.Config.CPU": ("cores", "cpulimit", "cpuunits"),
    "VM.Config.Memory": ("memory", "swap"),
    "VM.Config.Network": ("hostname", "nameserver", "net", "searchdomain"),
    "VM.Config.Disk": ("mp", "rootfs", "unused"),
    "VM.Allocate": ("features",),
}
"""The settings that each privilege covers, without their index. All others need ``VM.Config.Options``."""
_BY_FAMILY = {family: privilege for privilege, families in _PRIVILEGES.items() for family in families}
_MAX_RAW_LINES = 1000


def check_change(
    ctx: Context, chosen: Mapping[str, str], removed: Iterable[str], config: GuestConfig
) -> None:
    """Check that the caller may set ``chosen``, and may delete or revert the keys in ``removed``."""
    path, pending, privileged = f"/vms/{config.vmid}", config.pending, _is_privileged(config.settings)
    for key in sorted({*chosen, *removed}):
        if not ctx.allowed(path, privilege := _BY_FAMILY.get(sort_key(key)[0], "VM.Config.Options")):
            raise PermissionDenied(f"Permission check failed ({path}, {privilege}): '{key}'")
        others = (config.ignored, pending.changes, pending.ignored, dict.fromkeys(pending.delete, ""))
        present = [config.text(key), *(each[key] for each in others if key in each)]
        for value in present:
            _check_same(ctx, key, (value, privileged), (chosen.get(key, ""), privileged))
    _check_cards_and_volumes(ctx, chosen, config)


def check_whole(
    ctx: Context, new: Mapping[str, str], raw: Sequence[RawLine], config: GuestConfig | None
) -> None:
    """Check that the caller may give all these settings and raw lines to a container, in place of its own."""
    present = config.settings if config is not None else {}
    was_privileged, privileged = config is not None and _is_privileged(present), _is_privileged(new)
    if privileged and not was_privileged and not ctx.allowed("/", "Sys.Modify"):
        raise PermissionDenied(
            "Permission check failed (/, Sys.Modify): a privileged container's root is the node's root; set "
            "unprivileged=1"
        )
    for key in sorted({*new, *present}):
        _check_same(ctx, key, (present.get(key, ""), was_privileged), (new.get(key, ""), privileged))
    own = config.raw if isinstance(config, ContainerConfig) else ()
    if len(raw) > max(_MAX_RAW_LINES, len(own)) and not ctx.identity.is_root:
        raise PermissionDenied(f"only root can set more than {_MAX_RAW_LINES} lxc.* lines; ask root to do it")
    before = _root_lines(own, was_privileged)
    after = _root_lines(raw, privileged)
    if before != after and not ctx.identity.is_root:
        key, _ = min({*before} ^ {*after} or after)
        raise PermissionDenied(f"only root can set or remove '{key}'; ask root to make this change")
    _check_cards_and_volumes(ctx, new, config)


def check_cloned(ctx: Context, settings: Mapping[str, str], raw: Sequence[RawLine]) -> None:
    """Check that the caller may copy these settings to a clone, except for the volumes, which are copied too.

    As for a VM, the clone may have the ``hookscript`` that root has chosen for the original.
    """
    copied = {key for key, value in settings.items() if _is_volume(key) and not _root_part(key, value, False)}
    skipped = {"hookscript", *copied}
    check_whole(ctx, {key: value for key, value in settings.items() if key not in skipped}, raw, None)


def check_image(ctx: Context, before: ContainerConfig, after: ContainerConfig) -> None:
    """Check what an image adds. Every image gets ``HOME`` and the usual ``PATH``, so these need no right."""
    added = dict(after.env.items() - before.env.items() - {("PATH", environment.PATH)})
    if added.keys() - {"HOME"} and not after.unprivileged and not ctx.identity.is_root:
        raise PermissionDenied(
            "only root can give an image's variables to a privileged container; set unprivileged=1"
        )
    check_whole(ctx, {**after.settings, "env": before.text("env")}, after.raw, before)


def check_image_change(ctx: Context, config: GuestConfig) -> None:
    """Check that the caller may replace the root volume, and the settings that an OCI image brings."""
    for privilege in ("VM.Config.Disk", "VM.Config.Options"):
        ctx.require(f"/vms/{config.vmid}", privilege)
    if _is_privileged(config.settings) and not ctx.identity.is_root:  # the image sets ``env``
        raise PermissionDenied("only root can change the image of a privileged container; ask root to do it")


def only_root_removes(new: Mapping[str, str], config: GuestConfig) -> dict[str, str]:
    """Returns the container's root-only settings that ``new`` lacks."""
    privileged = _is_privileged(config.settings)
    return {
        key: value
        for key, value in config.settings.items()
        if _root_part(key, value, privileged)
        and not _root_part(key, new.get(key, ""), privileged)
        and not (key in new and is_disk_key(key))  # keeping the path would drop the restored volume
    }


def with_root_lines(new: ContainerConfig, present: ContainerConfig) -> ContainerConfig:
    """Returns ``new`` with the raw lines that root has added to the container since. Never raises.

    If ``new`` has a line of root's that the container lacks, it stays, and ``check_whole`` refuses it.
    """
    before, after = (_root_lines(each.raw, not each.unprivileged) for each in (present, new))
    if before == after or not {*after} <= {*before}:
        return new
    own = program_lines.split(new.raw, privileged=not new.unprivileged)[0]
    kept = program_lines.split(present.raw, privileged=not present.unprivileged)[1]
    own = [line for line in own if (line.key, line.value) not in before]
    return new.with_document(new.document.with_raw_lines([*own, *kept]))


def _root_lines(raw: Sequence[RawLine], privileged: bool) -> list[tuple[str, str]]:
    return [(line.key, line.value) for line in program_lines.split(raw, privileged=privileged)[1]]


def _is_privileged(settings: Mapping[str, str]) -> bool:
    return settings.get("unprivileged") != "1"


def _is_volume(key: str) -> bool:
    return is_disk_key(key) or sort_key(key)[0] == "unused"


def _check_same(ctx: Context, key: str, old: tuple[str, bool], new: tuple[str, bool]) -> None:
    """Only root may change what a setting opens. Each pair is a value, and whether it is privileged."""
    if old != new and not ctx.identity.is_root and _root_part(key, *old) != _root_part(key, *new):
        hint = "; others can only switch 'nesting' of an unprivileged container" if key == "features" else ""
        raise PermissionDenied(f"only root can set or remove '{key}'{hint}; ask root to make this change")


def _root_part(key: str, value: str, privileged: bool) -> Features | str:
    """Returns the part of a setting that reaches the node, or "" if there is none."""
    try:
        if key == "features":
            features = Features.parse(value)
            features = features if privileged else replace(features, nesting=False)
            return "" if features == Features() else features
        if value and _is_volume(key):
            return value if Disk.parse(value).volume is None else ""
    except ValueError:
        return value
    # LXC's hooks inherit the variables, and run as the container's root in the node's file system.
    return value if sort_key(key)[0] in ("dev", "hookscript") or (key == "env" and privileged) else ""


def _check_cards_and_volumes(ctx: Context, new: Mapping[str, str], config: GuestConfig | None) -> None:
    present = config.settings if config is not None else {}
    cards = {
        key: value for key, value in new.items() if sort_key(key)[0] == "net" and Card.parse(value).bridge
    }
    check_cards(ctx, cards, present, lambda text: Card.parse(text).nic)
    own = functools.cache(lambda: frozenset(own_volumes(config) if config is not None else ()))
    for key, value in sorted(new.items()):
        if not _is_volume(key) or value == present.get(key) or (volume := Disk.parse(value).volume) is None:
            continue
        ctx.require(f"/storage/{volume.storage}", "Datastore.AllocateSpace")
        if is_disk_key(key) and Disk.parse(value).new_size_gib is not None:
            continue
        if content(volume) != "images":
            raise ParameterError({key: f"'{volume}' is not a volume for a container; write STORAGE:GIB"})
        if not ctx.identity.is_root and volume not in own():
            raise PermissionDenied(
                f"{key}: only root can attach '{volume}', because it is not this container's own volume; "
                "write STORAGE:GIB for a new one"
            )
