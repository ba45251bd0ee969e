"""Declares the records of self-tests, and the last report."""

from functools import partial

from kvorum.notifications.selftest_ids import FOLDER
from kvorum.store.cluster_files import ClusterFile, rename_in_json
from kvorum.workflows.selftest import report

_RENAME = partial(rename_in_json, fields=("node", "nodes"))
FILES = (
    ClusterFile(f"{FOLDER}/{{name}}.json", rename_node=_RENAME),
    ClusterFile(report.FILE, rename_node=_RENAME),
)
