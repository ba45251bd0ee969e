"""Declares the files in /etc/pve that hold the metric servers and their secrets."""

from kvorum.monitoring.metrics import configuration
from kvorum.store.cluster_files import ClusterFile, Listed

FILES = (
    ClusterFile(
        configuration.FILE,
        check=configuration.problems,
        lists=(Listed("/cluster/metrics/server", "id"), Listed("/cluster/metrics/server/{id}", "id")),
        report=configuration.without_secrets,
    ),
    *map(ClusterFile, configuration.SECRET_FILES.values()),
)
