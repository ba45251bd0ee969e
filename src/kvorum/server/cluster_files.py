"""Joins the packages' declarations of their files in /etc/pve (see ``store/cluster_files.py``)."""

from functools import partial

from kvorum.api.declaration import Services, file_entries
from kvorum.store import Store
from kvorum.store.cluster_files import ClusterFiles
from kvorum.store.file_checks import FileChecks

CLUSTER_FILES = ClusterFiles(
    {
        "storage": ["storage.cfg"],
        "node": ["datacenter.cfg", "nodes/{node}/config"],
        "cluster": [],
        "replication": ["replication.cfg"],
        "backup": ["jobs.cfg", "vzdump.cron"],
        "api.access": ["user.cfg", "domains.cfg"],
        "guests.operations": [
            "nodes/{node}/qemu-server",
            "nodes/{node}/lxc",
            "virtual-guest",
            "vm-images.cfg",
            "mapping",
        ],
        "ha": ["ha"],
        "network.firewall": ["firewall", "nodes/{node}/host.fw"],
        "network.sdn": ["sdn"],
        "workflows.rolling_update": [],
        "notifications": ["notifications.cfg", "priv/notifications.cfg", "notification-templates"],
        "monitoring.problems": [],
        "monitoring.verdict": [],
        "workflows.selftest": [],
        "monitoring.metrics": ["status.cfg"],
        "node.acme": ["priv/acme/plugins.cfg"],
        "workflows.pve_import": [],
        "workflows.config_backup": [],
    }
)


def add_file_checks(services: Services, store: Store) -> FileChecks:
    """Give a daemon the checks of hand-edited files, and let its lists show their errors."""
    checks = services.add(FileChecks, FileChecks(store, CLUSTER_FILES))
    services.markers.append(partial(file_entries.mark, checks))
    return checks
