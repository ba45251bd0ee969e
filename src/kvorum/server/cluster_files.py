"""Joins the packages' declarations of their files in /etc/pve (see ``store/cluster_files.py``)."""

from functools import partial

from kvorum.interface import Services, file_entries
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
        "access": ["user.cfg", "domains.cfg"],
        "operations": [
            "nodes/{node}/qemu-server",
            "nodes/{node}/lxc",
            "virtual-guest",
            "vm-images.cfg",
            "mapping",
        ],
        "ha": ["ha"],
        "firewall": ["firewall", "nodes/{node}/host.fw"],
        "sdn": ["sdn"],
        "rolling": [],
        "notifications": ["notifications.cfg", "priv/notifications.cfg", "notification-templates"],
        "problems": [],
        "protection": [],
        "selftest": [],
        "metrics": ["status.cfg"],
        "acme": ["priv/acme/plugins.cfg"],
        "moving": [],
        "settings": [],
    }
)


def add_file_checks(services: Services, store: Store) -> FileChecks:
    """Give a daemon the checks of hand-edited files, and let its lists show their errors."""
    checks = services.add(FileChecks, FileChecks(store, CLUSTER_FILES))
    services.markers.append(partial(file_entries.mark, checks))
    return checks
