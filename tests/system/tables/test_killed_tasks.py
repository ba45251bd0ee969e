"""Tests that tests/soak/faults/test_tasks_killed.py kills each kind of task, or has a reason not to."""

from generators.declarations import all_methods

KILLED = {
    "DELETE /nodes/{node}/qemu/{vmid}",
    "DELETE /nodes/{node}/qemu/{vmid}/snapshot/{snapname}",
    "DELETE /nodes/{node}/storage/{storage}/content/{volume}",
    "POST /kvorum/nodes/{node}/qemu/{vmid}/import-disk",
    "POST /kvorum/nodes/{node}/rescan",
    "POST /nodes/{node}/qemu",
    "POST /nodes/{node}/qemu/{vmid}/clone",
    "POST /nodes/{node}/qemu/{vmid}/config",
    "POST /nodes/{node}/qemu/{vmid}/migrate",
    "POST /nodes/{node}/qemu/{vmid}/move_disk",
    "POST /nodes/{node}/qemu/{vmid}/snapshot",
    "POST /nodes/{node}/qemu/{vmid}/snapshot/{snapname}/rollback",
    "POST /nodes/{node}/qemu/{vmid}/status/reset",
    "POST /nodes/{node}/qemu/{vmid}/status/resume",
    "POST /nodes/{node}/qemu/{vmid}/status/shutdown",
    "POST /nodes/{node}/qemu/{vmid}/status/start",
    "POST /nodes/{node}/qemu/{vmid}/status/stop",
    "POST /nodes/{node}/qemu/{vmid}/status/suspend",
    "POST /nodes/{node}/qemu/{vmid}/template",
    "POST /nodes/{node}/services/{service}/reload",
    "POST /nodes/{node}/services/{service}/restart",
    "POST /nodes/{node}/services/{service}/start",
    "POST /nodes/{node}/services/{service}/stop",
    "POST /nodes/{node}/startall",
    "POST /nodes/{node}/stopall",
    "POST /nodes/{node}/storage/{storage}/content/{volume}",
}
NOT_KILLED = {
    "PUT /cluster/sdn": "one write of the store comes first; the task only waits for the nodes",
    "POST /kvorum/nodes/{node}/copies/{vmid}/power": "an ordinary shutdown or start, which is killed",
    "POST /kvorum/nodes/{node}/root-mail": "one rename changes the aliases",
    "POST /nodes/{node}/apt/update": "apt replaces each list atomically",
    "POST /kvorum/nodes/{node}/storage/{storage}/repair": "restic can be interrupted at any time",
    "POST /kvorum/nodes/{node}/updates": "it outlives the daemon: tests/soak/package/test_updates.py",
    "POST /nodes/{node}/storage/{storage}/upload": "recorded first: tests/system/storage/test_half_made.py",
    "POST /nodes/{node}/storage/{storage}/download-url": "works like the upload",
    "POST /nodes/{node}/storage/{storage}/oci-registry-pull": "works like the upload",
    "POST /kvorum/nodes/{node}/applications": "a pull, the creation of a container, and a start",
    "POST /kvorum/nodes/{node}/launch": "a create by import; cut in test_launch_in_one_process.py",
    "DELETE /kvorum/nodes/{node}/vm-images/{image}": "it removes files and volumes one by one",
    "POST /nodes/{node}/aplinfo": "works like the upload",
    **dict.fromkeys(
        (
            "POST /cluster/acme/account",
            *(f"{verb} /cluster/acme/account/{{name}}" for verb in ("PUT", "DELETE")),
            *(f"{verb} /nodes/{{node}}/certificates/acme/certificate" for verb in ("POST", "PUT", "DELETE")),
        ),
        "its only change is one transaction at its end; test_acme_orders.py stops an order",
    ),
    "POST /kvorum/nodes/{node}/file-restore/install": "apt runs in a unit of its own",
    "POST /kvorum/nodes/{node}/extract-files": "it copies files, like cp; its mounts end with the daemon",
    "POST /nodes/{node}/lxc": "a crash in tests/system/guests/container/test_configuration.py",
    "DELETE /nodes/{node}/lxc/{vmid}": "the same task as for a VM, which is killed",
    **dict.fromkeys(
        (
            "POST /nodes/{node}/lxc/{vmid}/snapshot",
            "DELETE /nodes/{node}/lxc/{vmid}/snapshot/{snapname}",
            "POST /nodes/{node}/lxc/{vmid}/snapshot/{snapname}/rollback",
            "POST /nodes/{node}/lxc/{vmid}/clone",
            "POST /nodes/{node}/lxc/{vmid}/move_volume",
        ),
        "the same task as for a VM; not killed with a container yet",
    ),
    "POST /nodes/{node}/lxc/{vmid}/migrate": "the same task as for a VM; its restart is not killed yet",
    "PUT /nodes/{node}/lxc/{vmid}/resize": "it can be repeated; not killed yet",
    "POST /kvorum/nodes/{node}/lxc/{vmid}/update-image": "test_container_images.py cuts the power",
    "POST /kvorum/nodes/{node}/lxc/{vmid}/revert-image": "the same task as for an update",
    "POST /kvorum/nodes/{node}/lxc/{vmid}/convert": "its new volumes are recorded first; not killed yet",
    **{
        f"POST /kvorum/nodes/{{node}}/lxc/{{vmid}}/{action}": "a finisher releases the mounts; not killed yet"
        for action in ("fsck", "fstrim", "mount", "unmount")
    },
    **{
        f"POST /kvorum/nodes/{{node}}/lxc/{{vmid}}/{action}": "it copies one file, like cp"
        for action in ("pull", "push")
    },
    **{
        f"POST /nodes/{{node}}/lxc/{{vmid}}/status/{action}": "the next daemon attaches; not killed yet"
        for action in ("reboot", "resume", "shutdown", "start", "stop", "suspend")
    },
    "DELETE /nodes/{node}/storage/{storage}/prunebackups": "one unlink removes each backup",
    "POST /nodes/{node}/suspendall": "it runs one ordinary suspend for each guest",
    "POST /nodes/{node}/migrateall": "it runs one ordinary migration for each guest",
    **{
        f"POST /cluster/bulk-action/guest/{action}": "it only starts other tasks on the nodes"
        for action in ("start", "shutdown", "suspend", "migrate")
    },
    "PUT /nodes/{node}/network": "killed in test_network_apply.py and test_node_network.py",
    "POST /kvorum/nodes/{node}/network/bridge": "it applies a file as PUT /nodes/{node}/network does",
    "POST /kvorum/cluster/ha/watchdog-test": "it ends with a reset of the node",
    "POST /cluster/config": "killed in test_create_killed.py",
    "POST /cluster/config/join": "its journal: tests/unit/cluster/test_saga.py, test_create_join.py",
    "POST /kvorum/cluster/leave": "interrupted at each step in tests/unit/cluster/leave; not killed here yet",
    "POST /kvorum/cluster/votes": "corosync.conf is changed in one write of the store; not killed yet",
    "POST /kvorum/cluster/qdevice": "interrupted in tests/unit/cluster/qdevice; not killed here yet",
    "DELETE /kvorum/cluster/qdevice": "interrupted in tests/unit/cluster/qdevice; not killed here yet",
    "POST /nodes/{node}/qemu/{vmid}/status/reboot": "a shutdown, then a start: each is killed by itself",
    "PUT /nodes/{node}/qemu/{vmid}/resize": "one QEMU command; an outdated size in the config is corrected",
    "POST /kvorum/nodes/{node}/qemu/{vmid}/import-ovf": "a create by import, which is killed by itself",
    "POST /kvorum/nodes/{node}/qemu/{vmid}/import": "cut and continued in tests/unit/guests/test_import_*.py",
    "DELETE /kvorum/nodes/{node}/imports": "the import stays recorded until its volumes are gone",
    "POST /kvorum/nodes/{node}/qemu/{vmid}/enroll-efi-keys": "its new disk is recorded first; not killed yet",
    "POST /kvorum/cluster/links": "interrupted at each step in tests/unit/cluster/links",
    "PUT /kvorum/cluster/links": "interrupted at each step in tests/unit/cluster/links",
    "DELETE /kvorum/cluster/links/{link}": "interrupted at each step in tests/unit/cluster/links",
    "POST /kvorum/nodes/{node}/rename": "interrupted at each step in tests/unit/cluster/rename",
    "POST /kvorum/cluster/update/package": "each node replaces its file in one step; the plan names a gap",
    "POST /kvorum/cluster/update/upload": "the same task as POST /kvorum/cluster/update/package",
    "POST /kvorum/cluster/update/refresh": "only starts each node's refresh, and waits",
    "POST /kvorum/cluster/selftest": "killed in tests/soak/selftest",
    "POST /kvorum/backup-jobs/{id}/run": "records nothing, and only starts vzdump on each node",
    "POST /kvorum/cluster/protect": "records nothing; cut in tests/system/together/test_protect.py",
    "POST /kvorum/nodes/{node}/sleep": "one write decides; a node that stays on withdraws its record",
    "POST /kvorum/cluster/shutdown": "writes nothing; cancelled in test_shutdowns_in_one_process.py",
    "POST /kvorum/nodes/{node}/host/down": "as stopall, which is killed",
    "POST /kvorum/nodes/{node}/leftovers": "each intent stays recorded until it is cleaned up",
    "POST /access/domains/{realm}/sync": "a single write to the store",
    "POST /kvorum/cluster/keys/corosync": "a single write to the store, which every node follows",
    "POST /kvorum/nodes/{node}/qemu/{vmid}/restore": "its volumes are recorded first: tests/unit/backup",
    "POST /nodes/{node}/vzdump": "the next daemon removes lock and partial file: tests/unit/backup",
    "POST /kvorum/nodes/{node}/replication/{id}/run": "cut at each step in tests/unit/replication",
    "POST /kvorum/nodes/{node}/replication/{id}/verify": "it only reads, or asks for a run",
    "POST /kvorum/nodes/{node}/copies/{vmid}/recover": "it records its volumes, then one write decides",
    "POST /kvorum/copies/{vmid}/recover": "the same task as the method with a node in its path",
    "POST /kvorum/guests/{vmid}/go-back": "a snapshot, then a rollback or a restore; not killed as one yet",
    "POST /kvorum/nodes/{node}/snapshot-jobs/{id}/run": "ordinary snapshots and deletions, which are killed",
    "DELETE /kvorum/nodes/{node}/snapshot-jobs/{id}/snapshots": "ordinary deletions, which are killed",
    "POST /kvorum/copies/{vmid}/clone": "recorded like a clone, which is killed",
    "DELETE /kvorum/copies/{vmid}": "the copy's record lists its volumes until they are gone",
    "POST /kvorum/nodes/{node}/replicas/{id}/boot-test": "its VM is recorded first",
    "POST /kvorum/nodes/{node}/replication/{id}/rollback": "the VM stays locked until it is repeated",
    "POST /kvorum/nodes/{node}/restore-test": "a daemon dies in tests/system/backup/test_restore_test.py",
    "POST /kvorum/move-in": "a single write to the store; a repetition writes the missing snippets",
    "POST /kvorum/cluster/settings/restore": "a repetition does the rest; test_lost_cluster.py",
    "POST /kvorum/cluster/settings/release": "a single write to the store",
    "POST /kvorum/move-in/confirm": "a single write to the store",
    "POST /kvorum/cluster/adopt": "a single write to the store; test_adopt.py",
    **{
        f"POST /nodes/{{node}}/disks/{kind}": "cut at each step and repaired in node_disks_walk.py"
        for kind in ("directory", "lvm", "lvmthin", "zfs")
    },
    "POST /kvorum/nodes/{node}/setup/storage": "apt outlives the daemon; the rest are the tasks for disks",
    "POST /nodes/{node}/disks/initgpt": "one program writes to an empty disk, and outlives the daemon",
    "PUT /nodes/{node}/disks/wipedisk": "it can be repeated; cut in node_disks_walk.py",
    "DELETE /nodes/{node}/disks/directory/{name}": "it can be repeated; cut in node_disks_walk.py",
    "DELETE /nodes/{node}/disks/lvm/{name}": "one program removes the empty group; a wipe can be repeated",
    "DELETE /nodes/{node}/disks/lvmthin/{name}": "one program removes the empty pool",
    "DELETE /nodes/{node}/disks/zfs/{name}": "one program destroys the empty pool",
}
"""The API methods whose tasks the soak does not kill, each with the reason."""


def test_no_declared_task_is_left_out() -> None:
    declared = {f"{method.verb} {method.path}" for method in all_methods() if method.task}
    assert declared == KILLED | NOT_KILLED.keys()
