"""Declares the files in /etc/pve that hold the settings and the state of notifications."""

from kvorum.notifications import conditions, configuration, matching
from kvorum.store.cluster_files import ClusterFile

FILES = (
    ClusterFile(configuration.FILE, check=matching.problems),
    ClusterFile(configuration.PRIVATE_FILE),
    ClusterFile(conditions.FILE),  # each check of a condition drops the nodes and guests that are gone
)
