"""Tests the warnings that come before a change."""

from __future__ import annotations

from typing import Any

import pytest
from fit_cluster import LOCAL, NIC, SHARED, Cluster, offer

from kvorum.api.declaration import Context, Identity, Services
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.ha.methods import previews
from kvorum.ha.methods.previews import GuestChange, NewResource, Preview, StorageChange
from kvorum.ha.status.reports import CRM, CrmReport, encode

CARD = "net0=virtio,bridge=vmbr1"


class Rights:
    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return identity.is_root or (identity.user == "auditor@pve" and privilege == "VM.Audit")


async def context(text: str, user: str = "root@pam", *, n3_has_bridge: bool = False) -> Context:
    cluster = Cluster()
    offered = {"n1": offer(), "n2": offer(NIC), "n3": offer() if n3_has_bridge else offer(NIC)}
    await cluster.set_up(text, offered, ("n2",) if LOCAL in text else ())
    cluster.values[CRM] = dict.fromkeys(offered, encode(CrmReport(1)))
    rights: Any = Rights()
    return Context(cluster, Services(), Identity(user), rights, None)


def causes(preview: Preview) -> list[str]:
    found = (preview["warning_causes"][text] for text in preview["warnings"])
    return [f"{each['code']} {each['values'].get('why', '')}".strip() for each in found]


@pytest.mark.parametrize(
    ("text", "setting", "expected"),
    [
        (SHARED, "cores=1", []),
        (SHARED, "scsi1=nas:8", []),
        (SHARED + NIC, "cores=1", []),
        (LOCAL, "scsi0=local:100/vm-100-disk-0.raw,ssd=1", []),
        (SHARED, CARD, ["ha-stays-off bridge"]),
        (SHARED, "usb0=host=1-2", ["ha-immovable device"]),
        (SHARED, "scsi1=local:8", ["ha-stays-off replica"]),
        (LOCAL, "scsi1=local:8,replicate=0", ["ha-stays-off not-replicated"]),
        (SHARED, "ide2=local:iso/b.iso,media=cdrom", ["ha-immovable cd", "ha-leaves-behind cd"]),
    ],
)
async def test_a_setting_is_warned_of_if_it_opens_a_gap(text: str, setting: str, expected: list[str]) -> None:
    ctx = await context(text)
    version = ctx.store.version
    assert causes(await previews.preview_guest(ctx, GuestChange(vmid=100, setting=[setting]))) == expected
    assert ctx.store.version == version


@pytest.mark.parametrize("setting", ["", "colour=red", "cores=many", "name=a\nusb0: host=1-2"])
async def test_a_bad_setting_is_refused(setting: str) -> None:
    with pytest.raises(ParameterError):
        await previews.preview_guest(await context(SHARED), GuestChange(vmid=100, setting=[setting]))


async def test_a_preview_needs_the_rights_of_the_change() -> None:
    with pytest.raises(PermissionDenied):
        await previews.preview_guest(
            await context(SHARED, "auditor@pve"), GuestChange(vmid=100, setting=[CARD])
        )


@pytest.mark.parametrize(("text", "storage"), [(SHARED, "nas"), (LOCAL, "local")])
async def test_the_loss_of_a_storage_is_warned_of(text: str, storage: str) -> None:
    async def said(user: str = "root@pam", **change: Any) -> list[str]:
        return causes(
            await previews.preview_storage(
                await context(text, user), StorageChange(storage=storage, **change)
            )
        )

    assert await said(remove=True) == ["ha-stays-off storage"]
    assert await said() == await said(nodes="n1") == ["ha-stays-off storage"]
    assert await said(nodes="n1,n2") == await said("stranger@pve") == []


async def test_a_new_resource_is_warned_of_with_codes() -> None:
    ctx = await context(f"{SHARED}{NIC}usb0: host=1-2\n", n3_has_bridge=True)
    await ctx.store.write("ha/resources.cfg", "")
    said = causes(await previews.preview_resource(ctx, NewResource(sid="vm:100")))
    assert said == ["ha-node-unfit bridge", *["ha-node-uncertain"] * 2, "ha-immovable device"]
