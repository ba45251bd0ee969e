"""Tests that messages for both types of guests call a container "CT", and a VM "VM"."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from kvorum.api.access.objects import named_guests
from kvorum.core.errors import PermissionDenied
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.problems import Object, Problem, Severity
from kvorum.monitoring.problems.cluster import Entry
from kvorum.monitoring.problems.listing import Placement, listing
from kvorum.node.disks import guard, inventory
from kvorum.storage.rights import require_disk

GUESTS = {
    str(vmid): type.config_path("n1", vmid)
    for type, vmids in ((GuestType.VM, (100, 300)), (GuestType.CONTAINER, (200, 201)))
    for vmid in vmids
}
LABELS = pytest.mark.parametrize(("vmid", "label"), [(100, "VM 100"), (200, "CT 200")])


def caller(*, is_allowed: bool) -> Mock:
    return Mock(store=Mock(guests=lambda: GUESTS), allowed=lambda *_: is_allowed)


@LABELS
@pytest.mark.parametrize("code", ["node-offline", "node-silent", "storage-config-invalid"])
def test_a_tenants_problem_names_the_type(code: str, vmid: int, label: str) -> None:
    hidden = Entry(Problem(code, Severity.ERROR, Object.node("n1"), "It fails.", "Mend it."), ("n1",))
    placement = Placement(lambda: {vmid: "n1"}, list, lambda each: GuestType.of_id(GUESTS, each))
    [entry] = listing([hidden], lambda path, _: path.startswith("/vms/"), placement)
    assert entry.problem.message.startswith(f"{label} ")


@pytest.mark.parametrize(
    ("vmids", "is_allowed", "text"),
    [
        ([100, 300], True, "VM 100 and 300"),
        ([200, 201], True, "CT 200 and 201"),
        ([100, 200, 300], True, "VM 100, 300 and CT 200"),
        ([100, 300], False, "2 VMs"),
        ([100, 200], False, "2 guests"),
    ],
)
def test_a_warning_lists_guests_by_type(vmids: list[int], is_allowed: bool, text: str) -> None:
    assert named_guests(caller(is_allowed=is_allowed), vmids) == text


@LABELS
def test_a_refused_volume_names_its_owner(vmid: int, label: str) -> None:
    with pytest.raises(PermissionDenied, match=f"belongs to {label}$"):
        require_disk(caller(is_allowed=False), VolumeId.parse(f"thin:vm-{vmid}-disk-0"), "VM.Config.Disk")


@LABELS
def test_a_nodes_disk_names_its_user(vmid: int, label: str, monkeypatch: pytest.MonkeyPatch) -> None:
    folder, _, file = GUESTS[str(vmid)].rpartition("/")
    names = {"nodes": ["n1"], folder: [file]}
    store = Mock(node="n1", names=lambda path: names.get(path, []), read=lambda _: Mock(text="/dev/sdx"))
    monkeypatch.setattr(inventory, "disks", lambda partitions: [{"devpath": "/dev/sdx"}])
    assert guard.listing(guard.guest_devices(store)) == [
        {"devpath": "/dev/sdx", "used": label, "vmid": str(vmid)}
    ]
