"""Declares the file in /etc/pve that records the gaps in the guests' protection."""

from kvorum.monitoring.verdict import gap_record
from kvorum.store.cluster_files import ClusterFile, RemovedGuest


def _remove_guest(text: str, guest: RemovedGuest) -> str:
    record = gap_record.parse(text)
    others = {vmid: parts for vmid, parts in record.items() if vmid != guest.vmid}
    return text if others == record else gap_record.render(others)


FILES = (ClusterFile(gap_record.FILE, remove_guest=_remove_guest),)
