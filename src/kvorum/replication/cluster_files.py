"""Declares replication.cfg, the records of copies and failovers, and the marks of complete replicas."""

from __future__ import annotations

from functools import partial

from kvorum.core.sections import Section
from kvorum.replication.copies import off_nodes
from kvorum.replication.methods import checks
from kvorum.replication.records import config as jobs
from kvorum.replication.records import primary, verified
from kvorum.replication.records.freshness import MARKS
from kvorum.store.cluster_files import (
    ClusterFile,
    Listed,
    NodeOptions,
    RemovedGuest,
    change_sections,
    rename_in_json,
)

_ENDS = ("source", "target")
_NODES = NodeOptions(
    _ENDS, "replication job '{id}' was to or from node '{node}' and was removed", jobs.GUARDS.parse
)


def _remove_guest(text: str, guest: RemovedGuest) -> str:
    """Mark the guest's jobs for removal. Each job's target removes the replica, and then the job.

    A guest that goes with its node only loses its jobs, because its replicas may be its last copies.
    """

    def change(job: Section) -> Section | None:
        if job.id.partition("-")[0] != str(guest.vmid):
            return job
        if guest.with_node:
            return None
        return job if "remove_job" in job.options else job.changed({"remove_job": "full"})

    return change_sections(text, change, jobs.GUARDS.parse)


FILES = (
    ClusterFile(
        jobs.FILE,
        check=checks.problems,
        lists=(
            Listed("/cluster/replication", "id"),
            Listed("/cluster/replication/{id}", "id"),
            Listed("/nodes/{node}/replication", "id", error="error", failures="fail_count"),
            Listed("/nodes/{node}/replication/{id}/status", "id", error="error", failures="fail_count"),
        ),
        report=str,
        rename_node=_NODES.rename,
        remove_node=_NODES.remove,
        remove_guest=_remove_guest,
    ),
    ClusterFile(
        f"{primary.FOLDER}/{{vmid}}",
        rename_node=partial(rename_in_json, fields=("primary", "node", "by", *_ENDS)),
        remove_node=lambda text, node: primary.without_node(text, node.name),
    ),
    ClusterFile(off_nodes.path("{node}")),
    ClusterFile(f"{verified.FOLDER}/{{vmid}}"),
    ClusterFile(f"{MARKS}/{{vmid}}", rename_node=partial(rename_in_json, fields=("node",))),
)
