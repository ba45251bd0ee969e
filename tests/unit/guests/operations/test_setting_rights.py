"""Tests the privilege that is needed to set, delete or revert each setting of a guest."""

from __future__ import annotations

import re
from pathlib import Path
from types import SimpleNamespace

import pytest
from setting_samples import DISC, DISK, IMAGE, NEEDS, ROOT, family, samples
from tenants import MINE, Rights, Tenants

from kvorum.api.declaration import Context, Identity, Services
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.rights.settings import check_change

_VM = "/nodes/{node}/qemu/{vmid}"
PRIVILEGES = [privilege for privilege in [DISC, *NEEDS] if privilege != ROOT]
ELSEWHERE = {("/storage/local", "Datastore.Allocate"), ("/sdn/zones/localnetwork/vmbr0", "SDN.Use")}
EMPTY = SimpleNamespace(names=lambda folder: [])
"""A store without any network."""


def is_allowed(privilege: str, settings: dict[str, str], deleted: list[str], text: str) -> bool:
    rights = Rights({(f"/vms/{MINE}", privilege), *ELSEWHERE})
    ctx = Context(EMPTY, Services(), Identity("helpdesk@pve"), rights)  # type: ignore[arg-type]
    try:
        check_change(ctx, settings, deleted, VmConfig.parse(MINE, text))
    except PermissionDenied:
        return False
    return True


@pytest.mark.parametrize("privilege", PRIVILEGES)
def test_a_privilege_allows_only_its_own_settings(privilege: str) -> None:
    mismatches = []
    for key, (needs, value) in samples().items():
        line = f"{key}: {value}\n" if key != "description" else "#a\n"
        for action, allowed in {
            "set": is_allowed(privilege, {key: value}, [], ""),
            "delete": is_allowed(privilege, {}, [key], line),
            "delete what can't be read": is_allowed(privilege, {}, [key], f"{key}: ,,=\n"),
            "revert": is_allowed(privilege, {}, [key], f"\n[PENDING]\n{line}"),
            "revert a deletion": is_allowed(privilege, {}, [key], f"{line}\n[PENDING]\ndelete: {key}\n"),
        }.items():
            unread = action.startswith("delete what") and family(key) in ("usb", "serial")  # may be a device
            if allowed != (privilege == needs and not unread):
                mismatches.append(f"{action} {key}: {allowed}")
    assert mismatches == []


@pytest.mark.parametrize(
    ("current", "new", "needs"),
    [
        ("", "none,media=cdrom", {DISC}),
        ("none,media=cdrom", "local:iso/a.iso,media=cdrom", {DISC}),
        ("local:iso/a.iso,media=cdrom", None, {DISC}),
        ("", "local:cloudinit", {DISC}),
        (IMAGE, None, {DISK}),
        (IMAGE, "none,media=cdrom", {DISC, DISK}),
        ("none,media=cdrom", IMAGE, {DISC, DISK}),
        ("", f"{IMAGE},media=cdrom", {DISK}),
    ],
)
def test_the_right_to_change_cds_does_not_allow_removing_disks(
    current: str, new: str | None, needs: set[str]
) -> None:
    text = f"ide2: {current}\n" if current else ""
    config = VmConfig.parse(MINE, text)
    settings, deleted = ({"ide2": new}, []) if new else ({}, ["ide2"])
    for granted in ({DISC}, {DISK}, {DISC, DISK}):
        rights = Rights({(f"/vms/{MINE}", privilege) for privilege in granted})
        ctx = Context(None, Services(), Identity("a@pve"), rights)  # type: ignore[arg-type]
        if needs <= granted:
            check_change(ctx, settings, deleted, config)
        else:
            with pytest.raises(PermissionDenied, match=re.escape("'ide2'")):
                check_change(ctx, settings, deleted, config)


@pytest.mark.parametrize(
    "line", ["usb0: host=1-2", "serial0: /dev/ttyS0", "args: -S", "hookscript: a:snippets/b"]
)
def test_only_root_removes_root_only_settings(line: str) -> None:
    key = line.partition(":")[0]
    config = VmConfig.parse(MINE, line + "\n")
    all_rights = Rights({(f"/vms/{MINE}", privilege) for privilege in PRIVILEGES})
    for identity in (Identity("a@pve"), Identity("root@pam", "t")):
        ctx = Context(None, Services(), identity, all_rights)  # type: ignore[arg-type]
        with pytest.raises(PermissionDenied, match="only root"):
            check_change(ctx, {}, [key], config)
    check_change(Context(None, Services(), Identity("root@pam"), all_rights), {}, [key], config)  # type: ignore[arg-type]


@pytest.fixture
async def tenants(tmp_path: Path) -> Tenants:
    world = Tenants(tmp_path)
    await world.setup()
    return world


OWNER = {(f"/vms/{MINE}", privilege) for privilege in PRIVILEGES}
OWNER |= {
    ("/vms/101", "VM.Allocate"),
    (f"/vms/{MINE}", "VM.Clone"),
    ("/storage/local", "Datastore.AllocateSpace"),
}
BRIDGE = ("/sdn/zones/localnetwork/vmbr0", "SDN.Use")


@pytest.mark.parametrize(
    ("setting", "needs"),
    [
        ({"cicustom": "user=local:snippets/b.yaml"}, ("/storage/local", "Datastore.Allocate")),
        ({"net0": "virtio,bridge=vmbr0"}, BRIDGE),
        ({"net0": "virtio,bridge=vmbr0,trunks=2-4"}, BRIDGE),
        ({"net0": "virtio,bridge=vmbr0,tag=7,trunks=2-4"}, BRIDGE),
        ({"net0": "virtio,bridge=vmbr0,tag=7"}, (f"{BRIDGE[0]}/7", "SDN.Use")),
        ({"net0": "virtio"}, None),
    ],
)
@pytest.mark.parametrize("verb", ["PUT", "POST", "create"])
async def test_snippets_and_bridges_need_a_right_of_their_own(
    tenants: Tenants, verb: str, setting: dict[str, object], needs: tuple[str, str] | None
) -> None:
    name = "POST /nodes/{node}/qemu" if verb == "create" else f"{verb} {_VM}/config"
    more = {"vmid": 101} if verb == "create" else {}
    with pytest.raises(
        PermissionDenied, match=needs[0] if needs else "only root can add a network card without"
    ):
        await tenants.call(name, OWNER, **more, **setting)
    if needs:
        await tenants.call(name, {*OWNER, needs}, **more, **setting)


async def test_an_existing_nic_is_changed_without_a_right_on_its_bridge(tenants: Tenants) -> None:
    card = "virtio=BC:24:11:00:00:01,bridge=vmbr0,tag=7"
    await tenants.store.write("nodes/n1/qemu-server/100.conf", f"net0: {card}\n")
    await tenants.call(f"PUT {_VM}/config", OWNER, net0=f"{card},link_down=1")
    assert "link_down=1" in tenants.settings(MINE)["net0"]
    for other in (card.replace("tag=7", "tag=8"), card.replace(",tag=7", ""), card.replace("vmbr0", "vmbr1")):
        with pytest.raises(PermissionDenied, match=r"SDN.Use"):
            await tenants.call(f"PUT {_VM}/config", OWNER, net0=other)
    with pytest.raises(PermissionDenied, match=r"vmbr0/7, SDN.Use"):
        await tenants.call(f"POST {_VM}/clone", OWNER, newid=101)
    try:
        await tenants.call(f"POST {_VM}/clone", {*OWNER, (f"{BRIDGE[0]}/7", "SDN.Use")}, newid=101)
    except PermissionDenied as error:
        pytest.fail(str(error))
    except KvorumError:
        pass


async def test_unlinking_a_cd_drive_needs_the_right_to_change_cds(tenants: Tenants) -> None:
    await tenants.store.write("nodes/n1/qemu-server/100.conf", "ide2: none,media=cdrom\n")
    with pytest.raises(PermissionDenied, match=re.escape(DISC)):
        await tenants.call(f"PUT {_VM}/unlink", OWNER - {(f"/vms/{MINE}", DISC)}, idlist="ide2")
    await tenants.call(f"PUT {_VM}/unlink", OWNER, idlist="ide2")
    assert "ide2" not in tenants.settings(MINE)


@pytest.mark.parametrize("line", ["args: -S", "usb0: host=1-2", "ide2: /srv/a.iso,media=cdrom"])
async def test_only_root_clones_root_only_settings(tenants: Tenants, line: str) -> None:
    text = f"hookscript: local:snippets/a\nserial0: socket\nusb1: spice\n\n[one]\n{line}\n"
    await tenants.store.write("nodes/n1/qemu-server/100.conf", text)
    await tenants.call(f"POST {_VM}/clone", OWNER, newid=101)
    refusal = f"only root can clone VM 100, because it has '{line.partition(':')[0]}'"
    with pytest.raises(PermissionDenied, match=refusal):
        await tenants.call(f"POST {_VM}/clone", OWNER, newid=101, snapname="one")
    await tenants.store.write("nodes/n1/qemu-server/100.conf", f"{line}\n")
    with pytest.raises(PermissionDenied, match=refusal):
        await tenants.call(f"POST {_VM}/clone", OWNER, newid=101)
