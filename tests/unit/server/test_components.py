"""Tests that a feature is loaded when it is needed, and not before."""

from contextlib import suppress
from dataclasses import replace
from itertools import chain, repeat
from pathlib import Path
from unittest.mock import DEFAULT, MagicMock, Mock

import pytest
from built import daemon_in
from driven_clock import settle
from fresh_process import modules_after, pvedaemon_modules
from memory_store import MemoryStore

from kvorum.api.tasks import scheduler
from kvorum.backup.jobs import overdue
from kvorum.backup.vzdump.hold import Holds
from kvorum.cluster.keys.page_certificate import OWN
from kvorum.cluster.links import pending_change
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import until
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status import reports
from kvorum.monitoring.metrics import configuration
from kvorum.network.firewall import model, stored
from kvorum.replication.records import config, freshness, primary
from kvorum.server.activation import Components
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.server.components import COMPONENTS
from kvorum.storage import Storages
from kvorum.workflows.rolling_update import record

FAILOVER = {"ha", "replication", "firewall"}
TRIGGERS = {
    RESOURCES: FAILOVER | {"protection_gaps", "verdicts"},
    config.FILE: FAILOVER | {"protection_gaps", "verdicts"},
    "nodes/n1/lxc/100.conf": {"guest_checks"},
    "priv/heartbeat": {"heartbeat"},
    primary.path(100): FAILOVER,
    freshness.mark_path(100): FAILOVER,
    model.CLUSTER_FILE: {"firewall"},
    scheduler.FILE: {"backups", "verdicts"},
    overdue.FILE: {"verdicts"},
    configuration.FILE: {"metrics"},
    "selftest/999990000-999990001.json": {"selftest"},
    record.FILE: {"rolling"},
    pending_change.FILE: {"links"},
    f"nodes/n1/{OWN}.pem": {"acme"},
    "storage.cfg": {"storage_checks"},
}


@pytest.mark.parametrize("path", TRIGGERS)
async def test_a_file_activates_its_components(tmp_path: Path, path: str) -> None:
    store = MemoryStore("n1")
    await store.write(path, "lvm: big\n\tvgname big\n")
    assert TRIGGERS[path] <= daemon_in(tmp_path, store, lazy=True).services.get(Components).active.keys()


async def test_no_component_removes_the_participant_of_another(tmp_path: Path) -> None:
    components = daemon_in(tmp_path, MemoryStore("n1"), lazy=True).services.get(Components)
    components._base.participants.append(earlier := Participant())
    for name in COMPONENTS:
        components.activate(name)
    assert earlier in components._base.participants


async def test_each_service_activates_the_component_that_builds_it(tmp_path: Path) -> None:
    def services(lazy: bool = True):
        return daemon_in(tmp_path, MemoryStore("n1"), lazy=lazy).services

    assert not services().get(Components).active
    for kind in services(lazy=False)._by_type.keys() - services()._by_type.keys():
        services().get(kind)


@pytest.mark.parametrize("name", COMPONENTS)
async def test_a_failed_import_leaves_no_component_half_built(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    components = daemon_in(tmp_path, MemoryStore("n1"), lazy=True).services.get(Components)
    for key, each in COMPONENTS.items():
        fails_once = Mock(wraps=each.build, side_effect=chain([OSError], repeat(DEFAULT)))
        monkeypatch.setitem(COMPONENTS, key, replace(each, build=fails_once))
    for _ in COMPONENTS:
        with suppress(OSError):
            components.activate(name)
    assert name in components.active


async def test_each_component_with_work_or_events_is_among_the_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    followed = list[str]()
    monkeypatch.setattr(Components, "running", lambda self, *names: followed.extend(names))
    daemon_in(tmp_path, MemoryStore("n1"), lazy=True)
    assert sorted(followed) == sorted(
        name
        for name, each in COMPONENTS.items()
        if each.files or each.storages or each.published or each.build.__annotations__["return"] != "None"
    )


async def test_a_started_lrm_gets_its_agent(tmp_path: Path) -> None:
    daemon = daemon_in(tmp_path, store := MemoryStore("n1"), lazy=True)
    async with daemon.parts["ha"]:
        await settle()
        store.keep_published(reports.LISTENING, b"1")
        await settle()
        assert daemon.services.get(Components).active.keys() >= FAILOVER


async def test_a_firewall_that_is_enabled_by_its_first_file_needs_no_confirmation(tmp_path: Path) -> None:
    async with daemon_in(tmp_path, store := MemoryStore("n1"), lazy=True).parts["firewall"]:
        await settle()
        await store.write(model.CLUSTER_FILE, "[OPTIONS]\nenable: 1\n")
        await until(lambda: store.read(stored.CONSENT_FILE), on=[store.watch], within_s=60)
        assert stored.is_armed(store)


async def test_a_late_component_that_cannot_start_is_a_problem(tmp_path: Path) -> None:
    daemon = daemon_in(tmp_path, store := MemoryStore("n1"), lazy=True)
    async with daemon.parts["firewall"]:
        daemon.services.get(Components).active["firewall"] = part = MagicMock()
        part.__aenter__.side_effect = OSError("too many open files")
        await store.write(model.CLUSTER_FILE, "")
        await settle()
    with pytest.raises(KvorumError, match="restart pvedaemon"):
        await daemon.services.checks.all()[-1].find()


async def test_a_late_component_finishes_its_operations(tmp_path: Path) -> None:
    daemon = daemon_in(tmp_path, MemoryStore("n1"), lazy=True)
    async with daemon.parts["recovery"]:
        await settle()
        (has_work := daemon.services.get(Holds).finisher.needs_recovery).set()
        await until(lambda: not has_work.is_set(), every_s=0.01, within_s=60)


async def test_the_gate_knows_a_new_job_before_any_event(tmp_path: Path) -> None:
    gate = daemon_in(tmp_path, store := MemoryStore("n1"), lazy=True).services.get(GuestManager).gate
    await store.write("nodes/n1/qemu-server/100.conf", "memory: 32\n")
    await store.write(config.FILE, "local: 100-0\n\ttarget n2\n")
    with pytest.raises(KvorumError, match="has replication job"):
        gate.check(Operation(Kind.DESTROY, 100, Origin.USER))


@pytest.mark.parametrize("folder", ["states", "replicas", "last-states"])
async def test_a_copy_that_the_store_has_forgotten_is_claimed_at_once(tmp_path: Path, folder: str) -> None:
    (tmp_path / "state" / folder).mkdir(parents=True)
    name = "100.json" if folder == "states" else "100-0.json"
    (tmp_path / "state" / folder / name).write_text("local:100/vm-100-disk-0.raw")
    volumes = daemon_in(tmp_path, MemoryStore("n1"), lazy=True).services.get(Storages).volumes
    claims = [claim.name for each in volumes._claimants for claim in await each.claims(())]
    assert claims == ["local:100/vm-100-disk-0.raw"]


def test_each_checked_file_loads_its_check() -> None:
    for package, paths in CLUSTER_FILES.packages.items():
        for file in CLUSTER_FILES.of(package):
            if file.check or file.lists or file.defines:
                assert file.check and any(f"{file.path}/".startswith(f"{path}/") for path in paths), file.path


def check_modules(modules: set[str], limit: int, unneeded: str) -> None:
    assert not modules & set(unneeded.split())
    # An installed node has rrdtool, and so never loads its stand-in.
    count = sum(name.startswith("kvorum.") for name in modules - {"kvorum.node.history.last_hour"})
    assert count <= limit


def test_an_empty_pvedaemon_loads_no_unused_feature(tmp_path: Path) -> None:
    modules = pvedaemon_modules(tmp_path, {"storage.cfg": f"dir: local\n\tpath {tmp_path}/vz\n"})
    unneeded = """
        kvorum.workflows.selftest
        kvorum.node.acme kvorum.monitoring.metrics kvorum.workflows.rolling_update
        kvorum.network.firewall kvorum.backup.restore kvorum.node.setup
        kvorum.replication.service kvorum.ha.daemons.agent kvorum.storage.kinds.esxi
        kvorum.api.access.directory
    """
    check_modules(modules, 900, unneeded)


@pytest.mark.parametrize(
    ("imports", "limit"),
    [
        ("kvorum.server.ha_crm", 245),
        ("kvorum.server.ha_lrm, kvorum.server.daemon, kvorum.ha.daemons.lrm", 125),
        ("kvorum.store.daemon", 105),
    ],
)
def test_the_small_daemons_stay_small(imports: str, limit: int) -> None:
    check_modules(modules_after(f"import {imports}"), limit, "aiohttp psutil pydantic qemu.qmp")
