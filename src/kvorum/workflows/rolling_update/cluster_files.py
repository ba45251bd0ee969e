"""Declares the file in /etc/pve that holds the record of the cluster's update."""

from functools import partial

from kvorum.store.cluster_files import ClusterFile, RemovedGuest, rename_in_json
from kvorum.workflows.rolling_update import control, record


def _without_guest(text: str, guest: RemovedGuest) -> str:
    try:
        before = record.decode(text.encode(errors="replace"))
    except record.Unreadable:
        return text
    after = control.without_guest(before, guest.vmid)
    return text if after == before else record.encode(after).decode()


FILES = (
    ClusterFile(
        record.FILE,
        rename_node=partial(rename_in_json, fields=("node", "nodes", "target")),
        remove_guest=_without_guest,
    ),
)
