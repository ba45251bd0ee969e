"""Tells users what to use instead of the commands that Kvorum lacks, most of which are Proxmox VE's."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

_INTERNAL_COMMAND = "The nodes call this themselves in Proxmox VE. Kvorum's nodes use their API instead."
_SUBSCRIPTION = "Kvorum needs no subscription, so there is nothing to set."
_TYPES = (
    "It has the types btrfs, cephfs, cifs, dir, esxi, iscsi, lvm, lvmthin, nfs, pbs, rbd, restic and zfspool."
)
_STORAGES = f"Kvorum has no storages of this type. {_TYPES}"
_VOLUMES = (
    "Kvorum does not copy single volumes to a stream. Use 'vzdump' and 'qmrestore', or copy the file that "
    "'pvesm path VOLUME' names."
)
MESSAGES: Mapping[str, str] = {
    "pct remote-migrate": "Kvorum can't migrate to another cluster. Use 'vzdump' and 'pct restore'.",
    "pvecm addnode": "Run 'pvecm add ADDRESS' on the new node, with the address of a node of the cluster.",
    "pvecm keygen": "'pvecm create' makes the key of the cluster, and 'pvecm keys renew-corosync' a new one.",
    "pvecm mtunnel": _INTERNAL_COMMAND,
    "pvesm apiinfo": f"Kvorum has no plugins for storages. {_TYPES}",
    "pvesm export": _VOLUMES,
    "pvesm import": _VOLUMES,
    "pvesm glusterfsscan": _STORAGES,
    "pvesm scan glusterfs": _STORAGES,
    "pvesr clone": "Use 'pvesr clone-copy VMID ID NEWID'.",
    "pvesr finalize-local-job": _INTERNAL_COMMAND,
    "pvesr points": "Use 'pvesr copies VMID'.",
    "pvesr prepare-local-job": _INTERNAL_COMMAND,
    "pvesr remove-replica": "Use 'pvesr delete-copy VMID JOB'.",
    "pvesr replicas": "Use 'pvesr copies VMID'.",
    "pvesr set-state": _INTERNAL_COMMAND,
    "pvesr take-over": "Use 'pvesr recover VMID JOB', which also starts the guest unless you add --start 0.",
    "pvesubscription delete": _SUBSCRIPTION,
    "pvesubscription set": _SUBSCRIPTION,
    "pvesubscription set-offline-key": _SUBSCRIPTION,
    "pvesubscription update": _SUBSCRIPTION,
    "qm cleanup": _INTERNAL_COMMAND,
    "qm dbus-vmstate": _INTERNAL_COMMAND,
    "qm mtunnel": _INTERNAL_COMMAND,
    "qm nbdstop": _INTERNAL_COMMAND,
    "qm remote-migrate": (
        "Kvorum does not migrate VMs to other clusters. Back the VM up with 'vzdump', copy the backup there, "
        "and restore it with 'qmrestore'."
    ),
}


def unsupported_message(program: str, words: Sequence[str]) -> str:
    """Returns an error message if ``words`` begin with an unsupported command. Otherwise, returns ""."""
    messages = (MESSAGES.get(" ".join([program, *words[:depth]])) for depth in (1, 2))
    return next((text for text in messages if text), "")
