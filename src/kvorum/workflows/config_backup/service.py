"""Sets up the backup of the cluster's settings."""

from __future__ import annotations

from functools import partial

from kvorum.api.wiring import Base
from kvorum.backup.cluster_settings import ClusterSettings
from kvorum.storage import Storages
from kvorum.workflows.config_backup import own_archives, record
from kvorum.workflows.config_backup.saving import Saver


def set_up(base: Base) -> None:
    """Create the service that backup jobs call, and remind of what is left to do."""
    store, storages, checks = base.store, base.get(Storages), base.checks
    own = own_archives.OwnArchives(store, storages, base.paths.state)
    saver = base.add(Saver, Saver(store, storages, base.peers, base.host.root, own))
    base.add(ClusterSettings, saver)

    changes = store.on_files("jobs.cfg", "storage.cfg", "priv/settings-key", "priv/restored", "paused-")
    checks.add(record.CHECK, partial(record.problems, store, storages), on=[changes, store.watch_membership])
    checks.add(own_archives.CHECK, own.problems, on=[changes], every_s=own_archives.LOOK_S)
