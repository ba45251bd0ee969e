"""Tests that starting, stopping or migrating an HA guest becomes a request to HA if the HA daemons run."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Literal
from unittest.mock import AsyncMock

import declared_files
import pytest
from built import services_in
from command_lines import FACTS
from driven_clock import hurry
from guests_world import Node, NodeView
from memory_store import MemoryStore
from skips import needs_qemu
from stand_ins import Everything, Lines

from kvorum.api.declaration import Context, Identity
from kvorum.core.errors import Conflict, KvorumError
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import config_path
from kvorum.guests.operations.parameters import GuestPath
from kvorum.guests.operations.vm.methods import clone, configuration, snapshots, status
from kvorum.guests.operations.vm.methods.settings import ConfigParameters
from kvorum.ha import model
from kvorum.ha.daemons.followers import Followers
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.orders import parse_order
from kvorum.ha.manager.round import Facts
from kvorum.ha.manager.status_file import render_status
from kvorum.ha.requests.managed import ManagedGuests
from kvorum.ha.status.reports import CRM, CrmReport, encode
from kvorum.store import Member, Membership

Action = Literal["start", "stop", "shutdown", "migrate"]


@pytest.fixture
async def store() -> MemoryStore:
    members = tuple(Member(f"n{id}", id, f"192.0.2.{id}", True) for id in (1, 2, 3))
    store = MemoryStore("n1", Membership("home", members, True, 1))
    await store.write(config_path("n1", 100), "name: web\n")
    await store.write("ha/resources.cfg", "vm: 100\n\tstate stopped\n\nvm: 101\n\tstate ignored\n")
    await store.publish(CRM, encode(CrmReport(1_700_000_000)))
    await NodeView("n1", store).publish(CRM, encode(CrmReport(1_700_000_000)))
    return store


def ha(store: MemoryStore) -> ManagedGuests:
    return ManagedGuests(store, Followers(), lambda vmid: False)


def request(action: Action, vmid: int = 100, timeout: int | None = None) -> Operation:
    return Operation(Kind[action.upper()], vmid, Origin.USER, timeout=timeout, target="n2")


@pytest.fixture(autouse=True)
def no_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    """No HA manager runs here, so a request's task ends as soon as it has passed the request on."""
    monkeypatch.setattr(ManagedGuests, "_wait", AsyncMock())


def text(store: MemoryStore, path: str) -> str:
    file = store.read(path)
    return file.text if file is not None else ""


@pytest.mark.parametrize(
    ("action", "timeout", "order"),
    [
        ("stop", None, "stop vm:100 0\n"),
        ("shutdown", 30, "stop vm:100 30\n"),
        ("shutdown", None, "stop vm:100 180\n"),
        ("migrate", None, "migrate vm:100 n2\n"),
    ],
)
async def test_a_command_becomes_an_order(
    store: MemoryStore, action: Action, timeout: int | None, order: str
) -> None:
    work = ha(store).take_over(request(action, 100, timeout))
    assert work is not None
    assert (work.type, work.id) == (f"ha{action}", "100")
    await work.run(Lines())
    assert text(store, "ha/crm_commands") == order


async def test_a_start_is_a_requested_state(store: MemoryStore) -> None:
    work = ha(store).take_over(request("start"))
    assert work is not None
    await work.run(Lines())
    assert text(store, "ha/resources.cfg").startswith("vm: 100\n\tstate started\n")


async def test_a_resource_in_error_is_to_be_disabled_before_it_starts(store: MemoryStore) -> None:
    record = {"service_status": {"vm:100": {"state": "error", "node": "n1"}}}
    await store.write("ha/manager_status", json.dumps(record))
    with pytest.raises(KvorumError, match="ha-manager set vm:100 --state disabled"):
        ha(store).take_over(request("start"))


async def test_a_move_is_refused_where_a_rule_keeps_guests_apart(store: MemoryStore) -> None:
    await store.write(
        "ha/rules.cfg", "resource-affinity: a\n\tresources vm:100,vm:102\n\taffinity negative\n"
    )
    record = {"service_status": {"vm:102": {"state": "started", "node": "n2"}}}
    await store.write("ha/manager_status", json.dumps(record))
    work = ha(store).take_over(request("migrate"))
    assert work is not None
    with pytest.raises(KvorumError, match="keeps it apart from vm:102"):
        await work.run(Lines())
    assert text(store, "ha/crm_commands") == ""


@pytest.mark.parametrize("case", ["no daemon runs", "not a resource", "ignored", "disarmed"])
async def test_all_other_guests_are_started_by_hand(store: MemoryStore, case: str) -> None:
    if case == "no daemon runs":
        await store.publish(CRM, b"", ttl=0)
    if case == "disarmed":
        await store.write("ha/manager_status", json.dumps({"disarm": {"mode": "ignore"}}))
    vmid = {"not a resource": 102, "ignored": 101}.get(case, 100)
    assert ha(store).take_over(request("start", vmid)) is None


@pytest.mark.parametrize("action", ["stop", "shutdown", "migrate"])
async def test_a_frozen_guest_takes_no_order_until_ha_is_armed(store: MemoryStore, action: Action) -> None:
    await store.write("ha/manager_status", json.dumps({"disarm": {"mode": "freeze"}}))
    expected = request(action)
    with pytest.raises(KvorumError, match=f"Can't {action.replace('shutdown', 'shut down')} VM 100 while HA"):
        ha(store).take_over(expected)
    await store.write("ha/crm_commands", "arm-ha\n")
    assert ha(store).take_over(expected) is not None


async def test_a_guest_leaves_ha_when_it_is_destroyed_and_only_then(store: MemoryStore) -> None:
    guests = ha(store)
    with pytest.raises(Conflict, match="VM 100 is managed by HA"):
        guests.check(Operation(Kind.DESTROY, 100, Origin.USER, purge=False))
    guests.check(Operation(Kind.DESTROY, 100, Origin.USER, purge=True))
    guests.check(Operation(Kind.DESTROY, 102, Origin.USER, purge=False))
    await declared_files.purge(store, 100)
    await declared_files.purge(store, 102)
    assert text(store, "ha/resources.cfg") == "vm: 101\n\tstate ignored\n"


@pytest.mark.parametrize("managed", [True, False])
async def test_the_methods_ask_ha_first(store: MemoryStore, managed: bool, tmp_path: Path) -> None:
    services = services_in(tmp_path, store)
    if not managed:
        await store.write("ha/resources.cfg", "")
    ctx = Context(store, services, Identity("root@pam"), Everything())
    work = await status.start(ctx, status.StartParameters(node="n1", vmid=100))
    assert work.type == ("hastart" if managed else "qmstart")
    row = await status.current(ctx, GuestPath(node="n1", vmid=100))
    assert row["ha"] == ({"managed": 1, "state": "queued"} if managed else {"managed": 0})


def context(node: Node) -> Context:
    return Context(node.store, node.services, Identity("root@pam"), Everything())


async def test_a_managed_guest_does_not_become_a_template(store: MemoryStore, tmp_path: Path) -> None:
    ctx = context(Node("n1", tmp_path, store, FACTS))
    parameters = clone.TemplateParameters(node="n1", vmid=100)
    with pytest.raises(Conflict, match="ha-manager remove vm:100"):
        await clone.template(ctx, parameters)
    flag = ConfigParameters.model_validate({"node": "n1", "vmid": 100, "template": "1"})
    with pytest.raises(Conflict, match="ha-manager remove vm:100"):
        await configuration.update_task(ctx, flag)
    await store.write("ha/resources.cfg", "")
    assert (await clone.template(ctx, parameters)).type == "qmtemplate"


@pytest.mark.parametrize("managed", [True, False])
async def test_the_start_after_a_rollback_is_left_to_ha(
    store: MemoryStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, managed: bool
) -> None:
    await store.write(config_path("n1", 100), "name: web\n\n[one]\nname: old\n")
    if not managed:
        await store.write("ha/resources.cfg", "")
    node, start = Node("n1", tmp_path, store, FACTS), AsyncMock()
    monkeypatch.setattr(node.manager, "start", start)
    parameters = snapshots.RollbackParameters(node="n1", vmid=100, snapname="one", start=True)
    await (await snapshots.rollback(context(node), parameters)).run(Lines())
    assert node.manager.registry.config(100).text("name") == "old"
    assert start.called is not managed
    assert ("state started" in text(store, "ha/resources.cfg")) is managed


@needs_qemu
async def test_a_rollback_with_memory_does_not_start_a_managed_guest(
    store: MemoryStore, tmp_path: Path
) -> None:
    await store.write("storage.cfg", f"dir: local\n\tpath {tmp_path}/vz\n\tcontent images\n")
    await store.write(config_path("n1", 100), "name: web\n\n[one]\nvmstate: local:100/vm-100-state-one.raw\n")
    (tmp_path / "vz/images/100").mkdir(parents=True)
    (tmp_path / "vz/images/100/vm-100-state-one.raw").write_bytes(bytes(512))
    ctx = context(Node("n1", tmp_path, store, FACTS))
    parameters = snapshots.RollbackParameters(node="n1", vmid=100, snapname="one")
    with pytest.raises(Conflict, match="qm start 100"):
        await snapshots.rollback(ctx, parameters)
    await store.write("ha/resources.cfg", "vm: 100\n\tstate ignored\n")
    assert (await snapshots.rollback(ctx, parameters)).type == "qmrollback"


async def test_a_stopped_guest_does_not_keep_another_one_off_its_node(store: MemoryStore) -> None:
    await store.write(
        "ha/rules.cfg", "resource-affinity: a\n\tresources vm:100,vm:102\n\taffinity negative\n"
    )
    record = {"service_status": {"vm:102": {"state": "stopped", "node": "n2"}}}
    await store.write("ha/manager_status", json.dumps(record))
    work = ha(store).take_over(request("migrate"))
    assert work is not None
    await work.run(Lines())
    assert text(store, "ha/crm_commands") == "migrate vm:100 n2\n"


async def test_a_recovery_ends_the_state_error_by_one_write(
    store: MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """So its daemon may die at any moment."""
    hurry(1000)
    record = model.ManagerStatus({"vm:100": model.Status(model.State.ERROR, "n2", "first")})
    await store.write("ha/manager_status", render_status(record, "n1", 0))
    before = store.read("ha/resources.cfg")
    await ha(store).end_error(100, "root@pam")
    assert store.read("ha/resources.cfg") == before
    nodes = {name: model.Node(name) for name in ("n1", "n2")}
    orders = (parse_order(text(store, "ha/crm_commands")),)
    facts = Facts(nodes, {"vm:100": model.Resource("vm:100", node="n1")}, orders=orders)
    after = decide(record, facts).status
    assert (after.resources["vm:100"].state, after.resources["vm:100"].node) == (model.State.STARTED, "n1")
    assert decide(after, facts).status.resources == after.resources, "a late order changes nothing"
