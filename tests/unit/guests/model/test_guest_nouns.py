"""Tests that shared code takes its nouns and commands from the guest's type."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from memory_store import MemoryStore

import kvorum
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Node, Way
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rules import judge
from kvorum.ha.status import failures
from kvorum.replication.records import primary
from kvorum.replication.records.indexes import Indexes, ReplicaClaims
from kvorum.replication.records.record import Refused
from kvorum.replication.records.replica import Point, Replica

VM_WORDS = re.compile(r"\bVM [{%]|\b[Tt]he VM\b|\bqm [a-z]")
VM_TYPES = re.compile(r"\b(VmConfig|RunningGuest)\b")
EXCEPTIONS = {
    "help texts, and the words themselves": """
        cli/ devtools/lab/ core/error_codes core/guest_types guests/operations/parameters
        guests/operations/restoring""",
    "it has one command for each program": "monitoring/verdict/remedies",
    "the self-test makes only VMs": "workflows/selftest/",
    "programs parse these lines": "backup/vzdump/job backup/vzdump/targets node/methods/index",
    "``Attachment.explaining`` or ``primary.about`` puts in the guest's name": """
        guests/qemu/ core/guest_errors guests/container/volumes/attachment:explaining
        replication/records/record replication/records/primary:about""",
    "only VMs have synchronous replicas and boot tests": """
        replication/sync/ replication/methods/jobs replication/copies/promotion:_check_in_sync
        replication/copies/recovery:_log_loss replication/transfer/target:_check_run
        replication/transfer/target:resume_session replication/transfer/session_host
        replication/records/obstacles replication/records/reports notifications/wording""",
    "only VMs save or migrate their memory": """
        guests/operations/snapshots/memory guests/operations/snapshots/snapshots:_warn_of_unloaded_memory
        ha/requests/managed:check guests/operations/migration/departure
        guests/operations/migration/outgoing:check_qemu_allows
        guests/operations/migration/request:problems guests/operations/migration/source
        guests/operations/migration/target guests/operations/sizes:check_memory
        guests/operations/volumes/unfinished:_keep_old_disks""",
    "only VMs have CDs, TPMs, agents, mapped devices and imports": """
        guests/placement/rules ha/outlook/preconditions guests/operations/clone/clone
        guests/operations/disk_move/move:check guests/lifecycle/manager:agent
        guests/lifecycle/manager:trim guests/model/obstacles monitoring/problems/checks/packages
        node/updates/problems storage/imports/ storage/kinds/esxi/ storage/kinds/iscsi/
        guests/operations/volumes/preconditions workflows/pve_import/before_move
        workflows/pve_import/methods""",
    "containers take another branch": """
        backup/restore/ backup/restore_test/boot guests/model/config/references:remedy
        guests/operations/rights/settings guests/checks/file_systems guests/checks/methods:set_for_vm
        guests/checks/probes:_connect guests/lifecycle/stale_locks:_explain
        guests/operations/disk_move/reassign:check guests/operations/disk_move/rescan
        guests/model/claims:waiting_for guests/model/claims:check_no_vm_waits""",
    "no guest has the id, or the message is about no single guest": """
        guests/operations/leftovers guests/operations/methods/cluster_bulk
        workflows/protect/planning:guest monitoring/problems/cluster
        replication/copies/guard:_disown_copies replication/methods/checks""",
    "only an id is known": """
        storage/disks storage/renames storage/kinds/network/directory server/serve cluster/join/vmid_remap
        cluster/methods/joining guests/operations/methods/incoming:_request""",
}
"""The folders, modules and functions whose messages may have a VM's words, by the reason."""
ROOT = "rootfs: local:200/vm-200-disk-0.raw\n"


def vm_messages(node: ast.AST, place: str) -> Iterator[str]:
    """Yields the place of each message with a VM's words. A function that takes a VM may have them."""
    match node:
        case ast.Expr(ast.Constant()) | ast.Call(ast.Name("Field" | "Command")):
            return  # documentation
        case ast.Constant(str()) | ast.JoinedStr():
            yield from [place] if VM_WORDS.search(ast.unparse(node)) else []
            return
        case ast.FunctionDef() | ast.AsyncFunctionDef():
            if VM_TYPES.search(ast.unparse(node.args)):
                return
            place = f"{place}:{node.name}"
    for child in ast.iter_child_nodes(node):
        yield from vm_messages(child, place)


def places_with_vm_messages() -> Iterator[str]:
    root = Path(kvorum.__file__).parent
    for path in root.rglob("*.py"):
        module = path.relative_to(root).with_suffix("")
        if {"vm", "vm_config"}.isdisjoint(module.parts) and VM_WORDS.search(text := path.read_text()):
            yield from vm_messages(ast.parse(text), str(module))


def test_no_shared_message_has_the_words_of_a_vm() -> None:
    allowed = tuple(" ".join(EXCEPTIONS.values()).split())
    assert {place for place in places_with_vm_messages() if not place.startswith(allowed)} == set()


def test_the_check_finds_messages_but_no_documentation() -> None:
    source = """
def shared(vmid):
    "Start the VM."
    return f"VM {vmid} is off", "run 'qm start'"
def own(config: VmConfig):
    return "the VM is off"
"""
    assert [*vm_messages(ast.parse(source), "a")] == ["a:shared", "a:shared"]


def test_the_remedies_for_a_containers_volumes_name_pct() -> None:
    config = parse_config(200, f"mp0: local:201/vm-201-disk-0.raw,mp=/a\n{ROOT}\n[one]\n{ROOT}")
    first, *_, last = (each.remedy for each in volume_references(config))
    assert first == "detach it (pct set 200 --delete mp0)"
    assert last == "delete the snapshot (pct delsnapshot 200 one)"


@pytest.mark.parametrize(("type", "label"), [(GuestType.VM, "VM 200"), (GuestType.CONTAINER, "CT 200")])
async def test_a_refusal_about_copies_names_the_guest(type: GuestType, label: str) -> None:
    store = MemoryStore("n1")
    await store.write(type.config_path("n1", 200), "memory: 64\n")
    with pytest.raises(Refused, match=f"^{label} has moved"), primary.about(store, 200):
        raise Refused("the VM has moved")


def test_a_replica_knows_that_it_is_of_a_container(tmp_path: Path) -> None:
    point = Point(id="a", at=1, disks={}, config=ROOT)
    replica = Replica(job="200-0", vmid=200, guest="", all_volumes=("local:a",), points=(point,))
    (claim,) = ReplicaClaims(Indexes(tmp_path)).claims_of(replica)
    assert claim.reason == "it is a replica of CT 200 (job 200-0)"


@pytest.mark.parametrize(
    ("guests", "text"),
    [((200,), "CT 200 was"), ((100, 200), "VM 100 and CT 200 were"), ((100, 101), "VMs 100, 101 were")],
)
def test_the_history_of_failures_tells_containers_from_vms(guests: tuple[int, ...], text: str) -> None:
    entry = failures.Entry(1, failures.LOST, "n1", guests)
    assert entry.sentence({200}) == f"Node n1 was lost. {text} running there."


@pytest.mark.parametrize("way", list(Way))
def test_what_keeps_a_container_from_a_node_has_no_words_of_a_vm(way: Way) -> None:
    text = f"{ROOT}mp0: local:201/vm-201-disk-0.raw,mp=/a\nunused0: local:200/vm-200-disk-1.raw\n"
    verdict = judge(Guest(parse_config(200, text), "n1", {}), Node("n2"), way)
    findings = (*verdict.obstacles, *verdict.lost, *verdict.warnings, *verdict.unknown)
    assert findings and [each for each in findings if re.search(r"\b(VM|qm)\b", each.sentence)] == []
