"""Requires that each method which can rename, move, restore or delete a guest's data joins the ledger's walk.

A new method fails here until ``tests/shared/ledger_operations.py`` calls it, or until it has a reason below.
"""

from __future__ import annotations

import re
from pathlib import Path

import kvorum

ROUTES = Path(kvorum.__file__).parent / "api/declaration/routes.txt"
OPERATIONS = sorted(Path(__file__).parents[2].glob("shared/ledger_*.py"))

WITHOUT_DATA = (
    "api.access", "node.acme", "network.firewall", "monitoring.metrics", "notifications",
    "monitoring.problems", "workflows.rolling_update", "network.sdn", "workflows.selftest", "guests.checks",
    "api.tasks", "cluster.methods.admitting", "cluster.methods.keys", "cluster.methods.link_changes",
    "cluster.methods.page_certificates", "cluster.methods.qdevice", "cluster.methods.tokens",
    "cluster.methods.votes", "cluster.methods.withdrawing", "ha.methods.fencing", "ha.methods.groups",
    "ha.methods.previews", "ha.methods.resources", "ha.methods.rules", "ha.methods.watchdogs",
    "node.methods.certificates", "node.methods.datacenter", "node.methods.files", "node.methods.network",
    "node.methods.packages", "node.methods.power", "node.methods.realm_sync", "node.methods.services",
    "node.methods.shutdown", "node.methods.status", "node.methods.terminal", "guests.operations.methods.host",
    "guests.operations.container.methods.console", "guests.operations.container.methods.status",
    "guests.operations.vm.methods.agent", "guests.operations.vm.methods.console",
    "guests.operations.vm.methods.mappings", "guests.operations.vm.methods.spice",
    "guests.operations.vm.methods.status",
)  # fmt: skip
"""The packages and modules that have nothing to do with disks. Every other method needs a decision."""

EXCUSED = {
    "It only starts or stops guests, or changes a setting.": """
        POST /nodes/{node}/startall
        POST /nodes/{node}/stopall
        POST /nodes/{node}/suspendall
        POST /kvorum/nodes/{node}/sleep
        POST /cluster/bulk-action/guest/shutdown
        POST /cluster/bulk-action/guest/start
        POST /cluster/bulk-action/guest/suspend
        POST /cluster/ha/status/arm-ha
        POST /cluster/ha/status/disarm-ha
        POST /kvorum/cluster/ha/resources/{sid}/stop
        PUT /kvorum/snapshot-jobs/{id}
        DELETE /kvorum/snapshot-jobs/{id}
        PUT /kvorum/cluster/protection
        PUT /storage/{storage}
        POST /kvorum/cluster/offsite
        POST /kvorum/nodes/{node}/setup/address
        POST /kvorum/cluster/settings/release
    """,
    "It only starts vzdump on each node, which the walk calls itself.": """
        POST /kvorum/backup-jobs/{id}/run
    """,
    "It only reads, or adds volumes and files. What it removes, it has made itself.": """
        POST /kvorum/copies/{vmid}/clone
        POST /kvorum/nodes/{node}/replicas/{id}/boot-test
        POST /kvorum/nodes/{node}/extract-files
        POST /kvorum/nodes/{node}/file-restore/install
        POST /kvorum/nodes/{node}/launch
        POST /kvorum/nodes/{node}/applications
        POST /kvorum/nodes/{node}/lxc/{vmid}/df
        POST /kvorum/nodes/{node}/lxc/{vmid}/pull
        POST /kvorum/nodes/{node}/qemu/{vmid}/import
        POST /kvorum/nodes/{node}/qemu/{vmid}/import-disk
        POST /kvorum/nodes/{node}/qemu/{vmid}/import-ovf
        POST /kvorum/nodes/{node}/qemu/{vmid}/virtio
        DELETE /kvorum/nodes/{node}/imports
        POST /kvorum/nodes/{node}/aplinfo/update
        POST /kvorum/nodes/{node}/setup/storage
        DELETE /kvorum/cluster/settings
        POST /kvorum/cluster/settings/export
        POST /kvorum/cluster/settings/key
        POST /kvorum/cluster/settings/plan
        POST /kvorum/cluster/settings/search
        POST /kvorum/move-in/plan
        POST /nodes/{node}/aplinfo
        POST /nodes/{node}/storage/{storage}/content/{volume}
        POST /nodes/{node}/storage/{storage}/download-url
        POST /nodes/{node}/storage/{storage}/oci-registry-pull
        POST /nodes/{node}/storage/{storage}/upload
    """,
    "It writes inside a volume, as its guest would.": """
        POST /kvorum/nodes/{node}/lxc/{vmid}/fsck
        POST /kvorum/nodes/{node}/lxc/{vmid}/fstrim
        POST /kvorum/nodes/{node}/lxc/{vmid}/push
        POST /kvorum/nodes/{node}/qemu/{vmid}/enroll-efi-keys
        PUT /nodes/{node}/qemu/{vmid}/cloudinit
    """,
    "It only orders replication runs, backups or migrations, which the walk has.": """
        POST /nodes/{node}/replication/{id}/schedule_now
        POST /kvorum/cluster/protect
        POST /kvorum/cluster/ha/maintenance
    """,
    "It deletes only downloads and saved memory, and asks the claims first.": """
        DELETE /kvorum/nodes/{node}/templates
        DELETE /kvorum/nodes/{node}/vm-images/{image}
        POST /kvorum/nodes/{node}/lxc/{vmid}/unlock
        POST /kvorum/nodes/{node}/qemu/{vmid}/unlock
    """,
    "It needs Corosync and the real store, which the cluster in one process lacks.": """
        POST /cluster/config
        POST /cluster/config/join
        DELETE /cluster/config/nodes/{node}
        POST /kvorum/cluster/leave
        POST /kvorum/nodes/{node}/rename
        POST /kvorum/nodes/{node}/history/{revision}/restore
        POST /kvorum/cluster/settings/restore
    """,
    "It takes over a server with Proxmox VE, whose volumes it keeps.": """
        POST /kvorum/move-in
        DELETE /kvorum/move-in
        POST /kvorum/move-in/confirm
        POST /kvorum/nodes/{node}/lxc/{vmid}/convert
    """,
    "It works on a node's physical disks and empty pools, which the walk's nodes lack.": """
        POST /nodes/{node}/disks/directory
        POST /nodes/{node}/disks/initgpt
        POST /nodes/{node}/disks/lvm
        POST /nodes/{node}/disks/lvmthin
        POST /nodes/{node}/disks/zfs
        PUT /nodes/{node}/disks/wipedisk
        DELETE /nodes/{node}/disks/directory/{name}
        DELETE /nodes/{node}/disks/lvm/{name}
        DELETE /nodes/{node}/disks/lvmthin/{name}
        DELETE /nodes/{node}/disks/zfs/{name}
    """,
}
"""The methods that stay out of the walk, by their reason."""


def changing_methods() -> dict[str, str]:
    """Returns the module of each method with which a user can change something."""
    rows = (line.split() for line in ROUTES.read_text().splitlines())
    return {
        f"{verb} {path}": module.removeprefix("kvorum.")
        for verb, path, module, *traits in rows
        if verb != "GET" and "for_nodes" not in traits
    }


def joined() -> set[str]:
    routes = re.findall(r'"((?:POST|PUT|DELETE) /\S+)"', "".join(each.read_text() for each in OPERATIONS))
    return {route.replace("{type}", type) for route in routes for type in ("qemu", "lxc")}


def excused() -> set[str]:
    return {line.strip() for routes in EXCUSED.values() for line in routes.strip().splitlines()}


def test_each_method_that_may_touch_a_disk_has_joined_the_walk_or_has_a_reason() -> None:
    harmless = tuple(f"{name}." for name in WITHOUT_DATA)
    methods = {route for route, module in changing_methods().items() if not f"{module}.".startswith(harmless)}
    assert sorted(methods - joined() - excused()) == []


def test_the_walk_and_the_reasons_name_only_methods_that_exist() -> None:
    assert sorted((joined() | excused()) - changing_methods().keys()) == []
    assert sorted(joined() & excused()) == []
