"""Decides what goes into a container's backup. Does no I/O."""

from __future__ import annotations

import fnmatch
from collections.abc import Collection

from kvorum.backup.errors import BackupError
from kvorum.backup.options import BackupOptions
from kvorum.backup.vzdump.report import InfoLog
from kvorum.core.task_lines import detail
from kvorum.guests.model.container_config import ROOT, ContainerConfig, Source

STANDARD_EXCLUDES = ("/tmp/?*", "/var/tmp/?*", "/var/run/?*.pid")  # noqa: S108


def check(config: ContainerConfig) -> None:
    """Raise ``BackupError`` unless the container's root is a volume."""
    root = config.mounts.get(ROOT)
    if root is None or root.source is not Source.VOLUME:
        what = f"is the {root.source.value} '{root.disk.file}'" if root else "is missing"
        raise BackupError(
            f"the rootfs of {config.label} {what}, but a backup needs a volume; give the container a root "
            "volume, or exclude it from the job"
        )


def log_mounts(config: ContainerConfig, log: InfoLog) -> None:
    """Name each mount point, and say whether the backup has its files."""
    for key, mount in config.mounts.items():
        if mount.backup:
            log.line(detail(f"including mount point {key} ('{mount.path}') in backup"))
        else:
            reason = "backup=0" if mount.source is Source.VOLUME else "not a volume"
            log.line(
                f"excluding {mount.source.value} {key} ('{mount.path}', from '{mount.disk.file}') from "
                f"backup ({reason})"
            )
    for path in config.raw_binds:
        log.line(f"excluding bind mount '{path}' (lxc.mount.entry) from backup (not a volume)")


def config_text(config: ContainerConfig, omitted: Collection[str]) -> str:
    """Returns pct.conf: the notes, the settings and the raw lines, without snapshots and pending changes."""
    settings = {key: value for key, value in config.settings.items() if key not in omitted}
    settings |= {key: mount.archived_setting for key, mount in config.mounts.items() if mount.backup}
    notes = {"description": text} if (text := config.document.description) else {}
    raw = "".join(f"{line.key}: {line.value}".rstrip() + "\n" for line in config.raw)
    return ContainerConfig.parse(config.vmid, "").edit(settings | notes).document.render() + raw


def excluded(config: ContainerConfig, options: BackupOptions) -> tuple[str, ...]:
    """Returns the patterns of the files that a tar archive leaves out.

    No standard pattern hides the files of a mount point that the backup includes.
    """
    wanted = [f"{mount.path}/file" for mount in config.mounts.values() if mount.backup]
    standard = (each for each in STANDARD_EXCLUDES if not fnmatch.filter(wanted, each))
    return (*(standard if options.standard_excludes else ()), *options.excluded)
