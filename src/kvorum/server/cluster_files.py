"""Joins the packages' declarations of their files in /etc/pve (see ``store/cluster_files.py``)."""

from functools import partial

from kvorum.access import cluster_files as access
from kvorum.acme import cluster_files as acme
from kvorum.backup import cluster_files as backup
from kvorum.cluster import cluster_files as cluster
from kvorum.firewall import cluster_files as firewall
from kvorum.ha import cluster_files as ha
from kvorum.interface import Services, file_entries
from kvorum.metrics import cluster_files as metrics
from kvorum.moving import cluster_files as moving
from kvorum.node import cluster_files as node
from kvorum.notifications import cluster_files as notifications
from kvorum.operations import cluster_files as guests
from kvorum.problems import cluster_files as problems
from kvorum.replication import cluster_files as replication
from kvorum.rolling import cluster_files as rolling
from kvorum.storage import cluster_files as storage
from kvorum.store import Store
from kvorum.store.cluster_files import ClusterFiles
from kvorum.store.file_checks import FileChecks

CLUSTER_FILES = ClusterFiles(
    (
        *storage.FILES,
        *node.FILES,
        *cluster.FILES,
        *replication.FILES,
        *backup.FILES,
        *access.FILES,
        *guests.FILES,
        *ha.FILES,
        *firewall.FILES,
        *rolling.FILES,
        *notifications.FILES,
        *problems.FILES,
        *metrics.FILES,
        *acme.FILES,
        *moving.FILES,
    )
)


def add_file_checks(services: Services, store: Store) -> FileChecks:
    """Give a daemon the checks of hand-edited files, and let its lists show their errors."""
    checks = services.add(FileChecks, FileChecks(store, CLUSTER_FILES))
    services.markers.append(partial(file_entries.mark, checks))
    return checks
