"""Tests the import of a joining node's guests and storages, and the report of conflicts."""

from unittest.mock import Mock

import pytest
from memory_store import MemoryStore

from kvorum.cluster.join.guest_import import (
    GuestImport,
    brought_checks,
    brought_identities,
    brought_waivers,
    clashes,
    lost_settings_warnings,
    lost_storage_warnings,
    read_import,
    with_storages,
)
from kvorum.cluster.methods.admitting import _import_operations
from kvorum.guests.model import checks, firewall, waivers

LOCAL = "dir: local\n\tpath /var/lib/vz\n\tcontent images\n"
OWN = LOCAL + "\ndir: fast\n\tpath /mnt/fast\n\tcontent images\n"
GUEST = "memory: 64\nscsi0: fast:100/vm-100-disk-0.qcow2,size=1G\n"


def test_the_imported_guests_survive_a_round_trip() -> None:
    imported = GuestImport({"100": GUEST}, OWN, rules={"100": "[RULES]\n"})
    assert read_import(imported.text()) == imported
    assert read_import(None) == GuestImport()


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"guests": {"x": "y"}, "storages": ""}',
                                  '{"guests": {"../1": "y"}, "storages": ""}',
                                  '{"guests": {"100": 1}, "storages": ""}'])  # fmt: skip
def test_other_data_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"is no|is not"):
        read_import(text)


def test_every_clash_is_named_with_its_node() -> None:
    taken = {"100": "nodes/n1/qemu-server/100.conf", "101": "nodes/n3/lxc/101.conf"}
    (message,) = clashes(GuestImport({"101": "", "100": "", "102": ""}), taken, "n2")
    assert "VM 100 (exists on node n1), VM 101 (exists on node n3)" in message and "102" not in message
    assert clashes(GuestImport({"100": ""}), {"100": "nodes/n2/qemu-server/100.conf"}, "n2") == []


def test_a_storage_that_only_the_joining_node_has_is_imported_for_that_node_only() -> None:
    text, refusals = with_storages(LOCAL, GuestImport({"100": GUEST}, OWN), "n2")
    assert refusals == []
    assert text.startswith(LOCAL) and "dir: fast\n\tpath /mnt/fast\n\tcontent images\n\tnodes n2\n" in text
    assert with_storages(text, GuestImport({"100": GUEST}, OWN), "n2") == (text, [])


def test_a_disk_on_a_storage_that_is_another_one_in_the_cluster_is_refused() -> None:
    other = LOCAL + "\ndir: fast\n\tpath /mnt/other\n"
    text, (refusal,) = with_storages(other, GuestImport({"100": GUEST}, OWN), "n2")
    assert text == other and "dir /mnt/fast on node 'n2', but dir /mnt/other in the cluster" in refusal
    assert with_storages(other, GuestImport({"100": "memory: 64\n"}, OWN), "n2") == (other, [])


@pytest.mark.parametrize(
    ("own_storages", "other"),
    [
        ("nfs: fast\n\tserver a\n\texport /vms\n", "nfs: fast\n\tserver b\n\texport /vms\n"),
        ("nfs: fast\n\tserver a\n\texport /vms\n", "nfs: fast\n\tserver a\n\texport /other\n"),
        ("cifs: fast\n\tserver a\n\tshare vms\n", "cifs: fast\n\tserver a\n\tshare other\n"),
        ("cifs: fast\n\tserver a\n\tshare vms\n", "cifs: fast\n\tserver a\n\tshare vms\n\tsubdir /x\n"),
    ],
)
def test_a_disk_on_another_server_or_share_of_the_same_name_is_refused(own_storages: str, other: str) -> None:
    guest_import = GuestImport({"100": GUEST}, own_storages)
    assert len(with_storages(other, guest_import, "n2")[1]) == 1
    assert with_storages(own_storages, guest_import, "n2") == (own_storages, [])


def test_a_disk_on_a_storage_not_for_this_node_or_unknown_is_refused() -> None:
    elsewhere = OWN + "\tnodes n1\n"
    assert (
        "is not available on node 'n2'"
        in with_storages(elsewhere, GuestImport({"100": GUEST}, OWN), "n2")[1][0]
    )
    assert (
        "storage 'fast' does not exist"
        in with_storages(LOCAL, GuestImport({"100": GUEST}, LOCAL), "n2")[1][0]
    )


def test_items_that_stay_behind_are_listed_with_their_command() -> None:
    (message,) = lost_storage_warnings(LOCAL, OWN, "n2")
    assert message.endswith("pvesm add dir fast --path '/mnt/fast' --content 'images' --nodes n2")
    assert lost_storage_warnings(OWN, OWN, "n2") == []


def test_a_storage_does_not_stop_encrypting_unnoticed() -> None:
    plain = "pbs: pbs\n\tserver a\n"
    encrypted = f"{plain}\tencryption-key aa:bb\n\tmaster-pubkey 1\n"
    (message,) = lost_storage_warnings(LOCAL, encrypted, "n2")
    files = "/etc/pve/priv/storage/pbs"
    assert f"--encryption-key '{files}.enc' --master-pubkey '{files}.master.pem'" in message
    (message,) = lost_storage_warnings(plain, encrypted, "n2")
    assert "storage 'pbs' of the cluster does not encrypt" in message
    assert lost_storage_warnings(encrypted, encrypted, "n2") == []


@pytest.mark.parametrize(
    "line",
    [
        "vmstate: fast:100/vm-100-state-a.raw",
        "scsi0: size=1G,file=fast:100/vm-100-disk-0.qcow2",
        "scsi0: size=1G,fast:100/vm-100-disk-0.qcow2",
    ],
)
def test_the_storage_of_every_volume_is_checked(line: str) -> None:
    (refusal,) = with_storages(LOCAL, GuestImport({"100": f"[a]\n{line}\n"}, LOCAL), "n2")[1]
    assert "storage 'fast' does not exist" in refusal


def test_other_values_with_a_colon_name_no_storage() -> None:
    guest = "ide2: none,media=cdrom\nscsi0: /dev/disk/by-path/pci-0:1,serial=a:b\nscsi1:\nname: a\n"
    assert with_storages(LOCAL, GuestImport({"100": guest}, LOCAL), "n2") == (LOCAL, [])


async def test_jobs_ha_resources_and_pools_that_stay_behind_are_named() -> None:
    store = MemoryStore("n2")
    assert lost_settings_warnings(store) == []
    await store.write("jobs.cfg", "vzdump: nightly\n\tvmid 100\n\nrealm-sync: ldap\n\trealm a\n")
    await store.write("ha/resources.cfg", "vm: 100\n\nvm: 101\n")
    await store.write("user.cfg", "pool:web::100::\n")
    assert lost_settings_warnings(store) == [
        f"the {kind} of this node were not taken into the cluster: {names}; add them again if you need them"
        for kind, names in (("backup jobs", "nightly"), ("HA resources", "vm:100, vm:101"), ("pools", "web"))
    ]


@pytest.mark.parametrize("line", ["rootfs: fast:200/a.raw,size=1G", "mp3: mp=/a,volume=fast:200/a.raw"])
def test_a_containers_id_and_storages_are_checked_like_a_vms(line: str) -> None:
    text = f"{line}\nmp0: /tank/a,mp=/b,idmap=u:33:1000:1;g:33:1000:1\n"
    imported = GuestImport({}, OWN, {"200": "identity"}, {"200": text})
    assert read_import(imported.text()) == imported
    assert "CT 200 (exists on node n1)" in clashes(imported, {"200": "nodes/n1/lxc/200.conf"}, "n2")[0]
    assert with_storages(LOCAL, imported, "n2")[1] == []
    (refusal,) = with_storages(LOCAL + "\ndir: fast\n\tpath /mnt/other\n", imported, "n2")[1]
    assert "dir /mnt/other in the cluster" in refusal


async def test_a_joining_guest_has_its_own_firewall_rules_and_no_former_guests() -> None:
    store = MemoryStore("n1")
    await store.write("firewall/101.fw", "[RULES]\nIN ACCEPT\n")
    brought = GuestImport({"100": "", "101": ""}, rules={"100": "[RULES]\nIN DROP\n"})
    await store.transact(*_import_operations(store, Mock(guest_import=brought.text(), node="n2")))
    assert [firewall.read(store, vmid) for vmid in (100, 101)] == ["[RULES]\nIN DROP\n", ""]


THIN = "lvmthin: local-lvm\n\tvgname vg0\n\tthinpool local-lvm\n\tnodes {}\n"
ON_POOL = {"100": "scsi0: local-lvm:vm-100-disk-0,size=1G\n"}


@pytest.mark.parametrize("pool", [THIN, "zfspool: local-lvm\n\tpool tank\n\tnodes {}\n"])
@pytest.mark.parametrize("guests", [{}, ON_POOL])
def test_a_node_with_an_equal_pool_shares_the_clusters_storage(pool: str, guests: dict[str, str]) -> None:
    imported, both = GuestImport(guests, pool.format("n2")), pool.format("n1,n2")
    assert with_storages(pool.format("n1"), imported, "n2") == (both, [])
    assert with_storages(both, imported, "n2") == (both, [])


@pytest.mark.parametrize("change", [("vg0", "vg1"), ("thinpool local-lvm", "thinpool data")])
def test_a_disk_in_another_volume_group_or_thin_pool_is_refused(change: tuple[str, str]) -> None:
    cluster = THIN.format("n1,n2").replace(*change)
    text, (refusal,) = with_storages(cluster, GuestImport(ON_POOL, THIN.format("n2")), "n2")
    assert text == cluster and "is lvmthin vg0/local-lvm on node 'n2', but" in refusal


async def test_a_joining_guest_keeps_its_needs_also_under_a_new_id() -> None:
    own, store, vmids, renumbered = MemoryStore("n2"), MemoryStore("n1"), ("100", "101"), {"101": "102"}
    await waivers.change(own, 100, {"ha": False}, "root@pam")
    await waivers.change(own, 101, {"backup": False}, "root@pam")
    identities, waived = brought_identities(own, vmids, renumbered), brought_waivers(own, vmids, renumbered)
    brought = GuestImport({"100": "", "102": ""}, identities=identities, waivers=waived)
    await store.transact(*_import_operations(store, Mock(guest_import=brought.text(), node="n2")))
    assert [waivers.read(store, vmid) for vmid in (100, 102)] == [("ha",), ("backup",)]


async def test_a_joining_guest_keeps_its_check_also_under_a_new_id() -> None:
    own, store, renumbered = MemoryStore("n2"), MemoryStore("n1"), {"101": "102"}
    await own.write("nodes/n2/lxc/101.conf", "")
    await checks.change(own, 101, lambda now: checks.Stored(checks.Check(port=80)), "root@pam")
    identities, checked = (each(own, ["101"], renumbered) for each in (brought_identities, brought_checks))
    brought = GuestImport({"102": ""}, identities=identities, checks=checked)
    await store.transact(*_import_operations(store, Mock(guest_import=brought.text(), node="n2")))
    assert checks.read(store, 102).check == checks.Check(port=80)
