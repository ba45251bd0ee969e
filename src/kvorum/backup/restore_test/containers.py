"""Plans the restore test of a container's backup."""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.api.declaration import Context, TaskLog
from kvorum.backup.errors import BackupError
from kvorum.core.errors import Failure
from kvorum.core.guest_errors import GuestError
from kvorum.guests.container import inside
from kvorum.guests.container.inside import backups
from kvorum.guests.model.container_config import ContainerConfig, program_lines
from kvorum.guests.operations.container.creation import Plan
from kvorum.guests.operations.container.restore import open_backup, usable_storages
from kvorum.guests.operations.container.restore_plan import plan_of
from kvorum.guests.operations.rate import RateLimiter, rate_kib_s
from kvorum.guests.operations.restoring import RestoreOptions

_KEPT = frozenset({
    "arch", "cmode", "console", "cores", "cpulimit", "cpuunits", "entrypoint", "env", "memory", "ostype",
    "swap", "timezone", "tty",
})  # fmt: skip


def isolated(config: ContainerConfig, name: str) -> ContainerConfig:
    """Returns an unprivileged container with only the backup's volumes, and nothing that reaches the node."""
    settings = {key: value for key, value in config.settings.items() if key in _KEPT}
    settings |= {key: config.settings[key] for key, mount in config.mounts.items() if mount.backup}
    if config.features.nesting or not config.unprivileged:  # without privileges, systemd needs nesting
        settings["features"] = "nesting=1"
    test = ContainerConfig.parse(config.vmid, "").edit({**settings, "hostname": name, "unprivileged": "1"})
    own, _ = program_lines.split(config.raw, privileged=False)
    return test.with_document(test.document.with_raw_lines(own))


async def planned(ctx: Context, options: RestoreOptions, name: str) -> Plan:
    """Read a backup that the caller may read, and plan its test container. Raises ``KvorumError``."""
    backup = await open_backup(ctx, options.archive, "volume", is_test=True)
    restored = plan_of(backup.saved.config, options, None, usable_storages(ctx).__contains__)
    config = isolated(restored.config.edit({}, restored.absent), name)
    storages = {mount.volume.storage for mount in config.mounts.values() if mount.volume is not None}
    rate = rate_kib_s(ctx, "restore", None, storages)

    async def fill(tree: inside.Tree, config: ContainerConfig, log: TaskLog) -> Mapping[str, str]:
        pace = RateLimiter(rate * 1024).wait if rate else None
        try:
            await backup.unpack(tree, log, inside.Selection(without=(backups.FOLDER,), pace=pace))
        except GuestError as error:
            if error.failure is Failure.NEVER:  # the backup is at fault, and not the node
                raise BackupError(str(error)) from error
            raise
        return {}

    return Plan(config, fill, options.archive, is_restore=True)
