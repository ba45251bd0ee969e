"""Tests that each feature sets itself up in a fixed order, and that one which fails harms nothing."""

import re
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest
from built import daemon_in
from driven_clock import settle
from fresh_process import modules_after, pvedaemon_modules
from memory_store import MemoryStore

from kvorum.core.errors import Failure, KvorumError
from kvorum.core.reconciler import until
from kvorum.core.recovery import Recovery
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin, Participants
from kvorum.monitoring.problems import report
from kvorum.monitoring.problems.runner import Runner
from kvorum.network.firewall import model, stored
from kvorum.replication.records import config
from kvorum.server import build
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.storage import Storages
from kvorum.storage.claims import Claimants

SOURCE = Path(build.__file__).parents[1]
FEATURES = re.findall(
    r'with feature\(base, "([^"]+)"(, guards_guests=True)?\):\s+([\w.]+)\(', Path(build.__file__).read_text()
)


async def test_participants_claimants_and_finishers_have_their_order(tmp_path: Path) -> None:
    services = daemon_in(tmp_path, MemoryStore("n1")).services
    assert [type(each).__name__ for each in services.get(Participants)] == [
        "Closing",
        "InactiveDisks",
        "Hold",
        "ManagedGuests",
        "GuestAgent",
        "GuestPause",
        "FirstContact",
        "SnapshotJobs",
        "LiveRestores",
        "Sessions",
        "Marks",
        "Requirements",
        "PrimaryGuard",
        "DiskFailures",
        "FailedPrimaries",
        "Sessions",
        "Borrowers",
        "Descent",
        "PointsInTime",
        "Arrivals",
        "MountedContainers",
        "TrackedOperations",
        "FoundRunning",
    ]
    assert [type(each).__name__ for each in services.get(Claimants)] == [
        "ConfigurationClaims",
        "ReplicaClaims",
        "LastStateClaims",
        "FailoverClaims",
        "PrimaryClaims",
        "RenameClaims",
        "IncomingClaims",
        "ReassignmentClaims",
        "DepartureClaims",
        "PartialCopyClaims",
        "JournalClaims",
        "SetAsideClaims",
        "Hold",
    ]
    assert [each.kind for each in services.get(Recovery).finishers] == [
        "clean-up inside running guests",
        "volumes of containers",
        "points in time of containers",
        "snapshots for backups",
        "renames of volumes",
        "interrupted volume operations",
        "interrupted operations on guests",
        "clean-up after a snapshot",
        "clean-up after a suspension",
        "clean-up after a template",
        "interrupted imports",
        "clean-up after a migration",
        "clean-up after a live migration",
        "interrupted migrations to this node",
        "mounted copies of containers",
        "backups",
        "backup jobs",
        "test VMs",
        "live restores",
        "arriving backups",
        "replicas of guests",
        "failovers",
        "rollbacks to replicas",
        "test VMs",
        "change of the QDevice",
        "an interrupted change of links",
        "changes of the cluster",
        "disks",
        "network configuration",
        "restarts of guests",
    ]


async def test_the_firewall_is_in_force_after_the_attach_and_before_any_start(tmp_path: Path) -> None:
    names = list(daemon_in(tmp_path, MemoryStore("n1")).parts)
    order = ["upgrade", "tasks", "storage", "attach", "firewall", "networks"]
    order += ["end of tasks", "recovery", "guests", "ha"]
    assert [name for name in names if name in order] == order and names[-1] == "problems"


def test_the_daemon_calls_each_set_up() -> None:
    called = set(re.findall(r"(\w+)\.(set_up\w*)\(", Path(build.__file__).read_text()))
    for file in SOURCE.rglob("service.py"):
        module = ".".join(file.relative_to(SOURCE.parent).with_suffix("").parts)
        aliases = [name for name, value in vars(build).items() if getattr(value, "__name__", "") == module]
        for function in re.findall(r"(?m)^def (set_up\w*)", file.read_text()):
            assert any((name, function) in called for name in aliases), f"server/build.py must call {module}"


async def started(root: Path, store: MemoryStore) -> tuple[build.Daemon, set[str]]:
    """Runs a daemon until its checks have answered. Returns it, and the features that have failed."""
    await store.write("storage.cfg", f"dir: local\n\tpath {root}/vz\n")
    await store.write("nodes/n1/qemu-server/100.conf", "memory: 32\n")
    daemon = daemon_in(root, store)
    daemon.parts.pop("cluster", None)  # it would look at this machine's Corosync
    async with daemon.running():
        problems = report.decode("n1", await daemon.services.get(Runner).fresh_report())
    return daemon, {each.values.get("feature", each.code) for each in problems if "failed" in each.code}


@pytest.mark.parametrize(("name", "guards", "call"), FEATURES, ids=[each[0] for each in FEATURES])
async def test_a_failed_set_up_is_a_problem_and_only_a_missing_guard_holds_the_guests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, guards: str, call: str
) -> None:
    monkeypatch.setattr(f"kvorum.server.build.{call}", Mock(side_effect=OSError("too many open files")))
    daemon, failed = await started(tmp_path, MemoryStore("n1"))
    assert name in failed and "check-failed" not in failed
    gate, claimants = daemon.services.get(GuestManager).gate, daemon.services.get(Claimants)
    gate.check(Operation(Kind.STOP, 100, Origin.USER))
    # HA's agent needs migrations, so it fails with them.
    if guards or name == "migration":
        with pytest.raises(KvorumError, match="could not start on node 'n1'"):
            gate.check(Operation(Kind.START, 100, Origin.USER))
        with pytest.raises(KvorumError, match="restart pvedaemon"):
            [await each.claims(()) for each in claimants]
    else:
        gate.check(Operation(Kind.START, 100, Origin.USER))


async def test_ha_may_try_another_node_for_a_guest_that_a_missing_guard_holds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(build.firewall, "set_up", Mock(side_effect=OSError("too many open files")))
    daemon, _ = await started(tmp_path, MemoryStore("n1"))
    manager, start = daemon.services.get(GuestManager), Operation(Kind.START, 100, Origin.HA)
    with pytest.raises(KvorumError, match="could not start on node 'n1'") as refusal:
        await power.submit(manager, start).run(Mock())
    assert refusal.value.failure is Failure.NOT_HERE
    with pytest.raises(KvorumError, match="could not start on node 'n1'"):
        async with manager.gate.hold(start):
            pass


@asynccontextmanager
async def failing_work(self):
    raise OSError("too many open files")
    yield


async def test_work_that_cannot_start_is_a_problem_and_the_rest_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.monitoring.metrics.exporter.Exporter.running", failing_work)
    daemon, failed = await started(tmp_path, MemoryStore("n1"))
    assert failed == {"metrics"}
    daemon.services.get(GuestManager).gate.check(Operation(Kind.START, 100, Origin.USER))


async def test_a_guard_whose_work_cannot_start_holds_the_guests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This firewall does not know the running guests. The next start would remove their rules."""
    monkeypatch.setattr("kvorum.network.firewall.loader.Loader.running", failing_work)
    daemon, failed = await started(tmp_path, MemoryStore("n1"))
    assert failed == {"firewall"}
    with pytest.raises(KvorumError, match="'firewall' could not start on node 'n1'"):
        daemon.services.get(GuestManager).gate.check(Operation(Kind.START, 100, Origin.USER))


async def test_unused_features_start_no_program_and_store_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    programs, start = set[str](), subprocess.Popen.__init__

    def noted(self, command, *arguments, **options):
        programs.add(command[0])
        start(self, command, *arguments, **options)

    monkeypatch.setattr(subprocess.Popen, "__init__", noted)
    _, failed = await started(tmp_path, store := MemoryStore("n1"))
    files = {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()}
    assert not failed and not programs and store.names("") == ("nodes", "storage.cfg")
    assert {name for name in files if "/rrd/" not in name} == {"log/tasks/active", "state/clusterlog.json"}


async def test_a_firewall_that_is_enabled_by_its_first_file_needs_no_confirmation(tmp_path: Path) -> None:
    async with daemon_in(tmp_path, store := MemoryStore("n1")).parts["firewall"]:
        await settle()
        await store.write(model.CLUSTER_FILE, "[OPTIONS]\nenable: 1\n")
        await until(lambda: store.read(stored.CONSENT_FILE), on=[store.watch], within_s=60)
        assert stored.is_armed(store)


async def test_the_gate_knows_a_new_job_before_any_event(tmp_path: Path) -> None:
    gate = daemon_in(tmp_path, store := MemoryStore("n1")).services.get(GuestManager).gate
    await store.write("nodes/n1/qemu-server/100.conf", "memory: 32\n")
    await store.write(config.FILE, "local: 100-0\n\ttarget n2\n")
    with pytest.raises(KvorumError, match="has replication job"):
        gate.check(Operation(Kind.DESTROY, 100, Origin.USER))


@pytest.mark.parametrize("folder", ["states", "replicas", "last-states"])
async def test_a_copy_that_the_store_has_forgotten_is_claimed_at_once(tmp_path: Path, folder: str) -> None:
    (tmp_path / "state" / folder).mkdir(parents=True)
    name = "100.json" if folder == "states" else "100-0.json"
    (tmp_path / "state" / folder / name).write_text("local:100/vm-100-disk-0.raw")
    volumes = daemon_in(tmp_path, MemoryStore("n1")).services.get(Storages).volumes
    claims = [claim.name for each in volumes._claimants for claim in await each.claims(())]
    assert claims == ["local:100/vm-100-disk-0.raw"]


def test_each_checked_file_loads_its_check() -> None:
    for package, paths in CLUSTER_FILES.packages.items():
        for file in CLUSTER_FILES.of(package):
            if file.check or file.lists or file.defines:
                assert file.check and any(f"{file.path}/".startswith(f"{path}/") for path in paths), file.path


def test_an_empty_pvedaemon_loads_no_heavy_library_and_no_unused_kind_of_storage(tmp_path: Path) -> None:
    modules = pvedaemon_modules(tmp_path, {"storage.cfg": f"dir: local\n\tpath {tmp_path}/vz\n"})
    libraries = "acme asyncssh fido2 joserfc ldap markdown_it prometheus_client pycdlib pyVmomi rich"
    kinds = [f"kvorum.storage.kinds.{kind}.storage" for kind in ("iscsi", "lvm", "rbd", "zfspool")]
    assert not modules & {*libraries.split(), *kinds, "kvorum.api.access.directory"}


@pytest.mark.parametrize(
    ("imports", "limit"),
    [
        ("kvorum.server.ha_crm", 245),
        ("kvorum.server.ha_lrm, kvorum.server.daemon, kvorum.ha.daemons.lrm", 127),
        ("kvorum.store.daemon", 105),
    ],
)
def test_the_small_daemons_stay_small(imports: str, limit: int) -> None:
    modules = modules_after(f"import {imports}")
    assert not modules & {"aiohttp", "psutil", "pydantic", "qemu.qmp"}
    assert sum(name.startswith("kvorum.") for name in modules) <= limit
