"""Tests killing pvedaemon during each kind of task.

The task must get a final status and leave nothing behind, and a retry must work.

A seed chooses the moments of the kills. The test prints the seed, and KVORUM_KILL_SEED sets it. Each kind of
task is killed once, or 5 times with KVORUM_SOAK=1. KVORUM_KILL_TIMES overrides that number.
"""

from __future__ import annotations

import json
import os
import random
import re
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pytest
from depth import SOAK
from system.tables.test_killed_tasks import KILLED

from kvorum.core.recovery import RETRY_S

if TYPE_CHECKING:
    from lab_cluster import Cluster

TIMES = int(os.environ.get("KVORUM_KILL_TIMES", 5 if SOAK else 1))
SEED = int(os.environ.get("KVORUM_KILL_SEED", random.SystemRandom().randrange(1 << 32)))
INTERRUPTED = "interrupted: pvedaemon restarted"

_KILL = """
import http.client, json, os, signal, socket, subprocess, sys, time
verb, path, delay, killed = sys.argv[1], sys.argv[2], float(sys.argv[3]), sys.argv[4]
subprocess.run(["systemctl", "reset-failed", "pvedaemon"])  # else systemd waits longer each time
show = ["systemctl", "show", "-P", "MainPID", "pvedaemon"]
pid = int(subprocess.check_output(show))

class Local(http.client.HTTPConnection):
    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect("/run/kvorum/pvedaemon.sock")

def ask(verb, path, body=None):
    kind = {"Content-Type": "application/json"} if body else {}
    asked = Local("localhost", timeout=30)
    try:
        asked.request(verb, "/api2/json" + path, body, kind)
        answer = asked.getresponse()
        return json.loads(answer.read())
    finally:
        asked.close()

asked = ask(verb, path, sys.stdin.read())
upid = asked["data"]
if not upid:
    sys.exit(f"no task: {asked}")
time.sleep(delay)
if killed == "kill":
    os.kill(pid, signal.SIGKILL)
end = time.monotonic() + 60
while time.monotonic() < end:
    try:
        status = ask("GET", f"/nodes/{upid.split(':')[1]}/tasks/{upid}/status")["data"]
        log = ask("GET", f"/nodes/{upid.split(':')[1]}/tasks/{upid}/log?limit=0")["data"]
        now = int(subprocess.check_output(show))
        if status["status"] == "stopped" and (killed != "kill" or now not in (0, pid)):
            print(json.dumps([upid, status["exitstatus"], [line["t"] for line in log]]))
            sys.exit()
    except (OSError, http.client.HTTPException):
        pass
    time.sleep(0.02)
sys.exit(f"task {upid} did not end")
"""


@dataclass(frozen=True)
class TaskResult:
    """How a task ended."""

    upid: str
    status: str
    log: tuple[str, ...]


@dataclass
class Kind:
    """One kind of task: its request, and the checks that follow it."""

    declared: str
    """The method, as ``VERB path``."""
    path: str
    body: dict[str, object]
    duration_s: float
    """The task's approximate duration. The daemon is killed within this time."""
    prepare: Callable[[Cluster, int], None] = lambda cluster, vmid: None
    """Creates what the task needs, whatever the previous round has left."""
    check: Callable[[Cluster, int, bool], None] = lambda cluster, vmid, done: None
    """Asserts that the task took effect fully or not at all. With ``done``, it must have taken effect."""
    node: str = "n2"
    daemon: str = "n2"
    """The node whose pvedaemon is killed."""
    settles_s: float = 0.0
    """The time limit for two nodes to agree after the daemon's restart.

    It is 0 for a task on a single node, because that node cleans up while its daemon starts.
    """


def run_task(cluster: Cluster, kind: Kind, vmid: int, delay_s: float, kill: bool) -> TaskResult:
    """Starts the task on its node and, with ``kill``, kills the daemon after ``delay_s``."""
    verb, path = kind.declared.split()[0], kind.path.format(vmid=vmid)
    body = kind.body | {"vmid": vmid} if kind.path.endswith("/qemu") else kind.body
    body = {k: v.format(vmid=vmid) if isinstance(v, str) else v for k, v in body.items()}
    argv = ["python3", "-c", _KILL, verb, path, str(delay_s), "kill" if kill else "wait"]
    upid, status, log = json.loads(cluster.run_ok(kind.node, *argv, input=json.dumps(body)))
    return TaskResult(upid, status, tuple(log))


# Checks


def config(cluster: Cluster, vmid: int) -> str | None:
    """Returns the guest's configuration from whichever node has it, or ``None``."""
    owner = cluster.owner(vmid)
    assert len(owner) < 2
    return (
        cluster.run_ok(owner[0], "cat", f"/etc/pve/nodes/{owner[0]}/qemu-server/{vmid}.conf")
        if owner
        else None
    )


def disks(cluster: Cluster, vmid: int) -> set[str]:
    """Returns all images of the guest, as ``node:name``."""
    images = set()
    for node in ("n1", "n2", "n3"):
        listing = cluster.run(node, "sh", "-c", f"ls -A /var/lib/vz/images/{vmid} 2>/dev/null").stdout
        images |= {f"{node}:{name}" for name in listing.split()}
        folder = cluster.run(node, "test", "-d", f"/var/lib/vz/images/{vmid}").returncode == 0
        assert folder == bool(listing.split()), f"{node}: an empty folder stays"
    return images


def assert_consistent(cluster: Cluster, vmid: int) -> str | None:
    """Assert that the guest's configuration matches its images, and return the configuration.

    No lock, stray QEMU process or unfinished operation may be left.
    """
    text, images = config(cluster, vmid), disks(cluster, vmid)
    owner = (cluster.owner(vmid) or [""])[0]
    configured = {
        f"{owner}:{word.rpartition('/')[2]}"
        for line in (text or "").splitlines()
        for word in [line.partition(": ")[2].partition(",")[0]]
        if word.startswith("local:") and re.search(rf"/(vm|base)-{vmid}-", word)
    }
    assert images == configured, f"images {images}, configuration:\n{text}"
    assert text is None or not re.search(r"^lock: (?!suspended$)", text, flags=re.M), text
    running = text is not None and cluster.status(owner, vmid) == "running"
    for node in ("n1", "n2", "n3"):
        qemus = cluster.run(node, "pgrep", "--uid", str(0x70000000 + vmid)).stdout.split()
        assert len(qemus) == (running and node == owner), f"{node}: QEMUs {qemus}, running: {running}"
        script = (
            f"ls -d /run/qemu-server/{vmid}.* 2>/dev/null | grep -v '[.]log$'; "
            f"ls -d /sys/class/net/tap{vmid}i* 2>/dev/null; "
            "ls /var/lib/kvorum/unfinished /var/lib/kvorum/incoming 2>/dev/null | grep json; "
            f"systemctl --quiet is-active {vmid}.scope && echo {vmid}.scope; "
            "pgrep -x qemu-img"
        )
        leftovers = cluster.run(node, "sh", "-c", script).stdout.split()
        if running and node == owner:
            leftovers = [line for line in leftovers if str(vmid) not in line]
        assert leftovers == [], f"{node}: {leftovers}"
    return text


def has_config(*needed: str) -> Callable[[Cluster, int, bool], None]:
    """Returns a function that checks the guest with ``assert_consistent``.

    If the task is done, the configuration must also contain the ``needed`` strings.
    """

    def check(cluster: Cluster, vmid: int, done: bool) -> None:
        text = assert_consistent(cluster, vmid)
        if done:
            assert text is not None and all(word in text for word in needed), text

    return check


def is_destroyed(cluster: Cluster, vmid: int, done: bool) -> None:
    text = assert_consistent(cluster, vmid)
    assert text is None or not done, text
    if text is not None:
        assert text.count("local:") == 2, "half of the guest is destroyed"


def disk_is_dropped(cluster: Cluster, vmid: int, done: bool) -> None:
    text = assert_consistent(cluster, vmid)
    assert text is not None and "unused" not in text, text
    assert not done or "scsi1: " not in text, text


def has_status(state: str) -> Callable[[Cluster, int, bool], None]:
    def check(cluster: Cluster, vmid: int, done: bool) -> None:
        assert_consistent(cluster, vmid)
        assert not done or cluster.status(cluster.owner(vmid)[0], vmid) == state

    return check


def is_hibernated(expected: bool) -> Callable[[Cluster, int, bool], None]:
    """Returns a function that checks that the guest is either fully hibernated or running.

    If the task is done, the guest must be hibernated if ``expected`` is true, and running if it is false.
    """

    def check(cluster: Cluster, vmid: int, done: bool) -> None:
        text = assert_consistent(cluster, vmid)
        assert text is not None
        hibernated = "lock: suspended" in text
        assert all(
            (key in text) == hibernated for key in ("vmstate: ", "runningmachine: ", "runningcpu: ")
        ), text
        row = cluster.get("n2", f"/nodes/n2/qemu/{vmid}/status/current")
        assert isinstance(row, dict)
        assert row["qmpstatus"] == ("stopped" if hibernated else "running"), row
        assert hibernated == expected or not done, text

    return check


def is_on(*nodes: str) -> Callable[[Cluster, int, bool], None]:
    """Returns a function that checks that the guest is on one of ``nodes``.

    If the task is done, the guest must be on the last of these nodes.
    """

    def check(cluster: Cluster, vmid: int, done: bool) -> None:
        assert_consistent(cluster, vmid)
        owner = cluster.owner(vmid)
        assert owner[0] in (nodes[-1:] if done else nodes)

    return check


# Preparations


def no_guest(cluster: Cluster, vmid: int) -> None:
    cluster.remove(vmid)


def qcow2_guest(*, runs: bool, taken: bool) -> Callable[[Cluster, int], None]:
    """Returns a function that prepares a guest on n2 with two qcow2 disks.

    ``runs`` says whether the guest is running, and ``taken`` whether it has the snapshot ``one``.
    """

    def prepare(cluster: Cluster, vmid: int) -> None:
        number = str(vmid)
        if cluster.owner(vmid) != ["n2"] or "-disk-1.qcow2" not in (config(cluster, vmid) or ""):
            cluster.remove(vmid)
            disks = ("--scsi0", "local:0.01,format=qcow2", "--scsi1", "local:0.01,format=qcow2")
            cluster.create("n2", vmid, *disks, "--net0", "virtio,bridge=vmbr0")
        if runs != (cluster.status("n2", vmid) == "running"):
            cluster.run_ok("n2", "qm", "start" if runs else "stop", number)
        exists = "[one]" in (config(cluster, vmid) or "")
        if taken and not exists:
            cluster.run_ok("n2", "qm", "snapshot", number, "one")
        elif exists and not taken:
            cluster.run_ok("n2", "qm", "delsnapshot", number, "one")

    return prepare


def has_snapshot(present: bool) -> Callable[[Cluster, int, bool], None]:
    """Returns a function that checks that the snapshot ``one`` is on both disks or on neither.

    If the task is done, ``present`` says whether the snapshot must exist.
    """

    def check(cluster: Cluster, vmid: int, done: bool) -> None:
        text = assert_consistent(cluster, vmid)
        assert text is not None and "snapstate" not in text, text
        exists = "[one]" in text
        images = f"/var/lib/vz/images/{vmid}"
        script = f"for i in {images}/*.qcow2; do qemu-img info -U $i | grep -c ' one '; done; ls {images}"
        inside, *files = cluster.run("n2", "sh", "-c", script).stdout.split("\n", 2)
        assert [inside, files[0]] == [str(int(exists))] * 2, (exists, inside, files)
        assert ("-state-one" in files[1]) == (f"vm-{vmid}-state-one" in text), (files, text)
        assert exists == present or not done, text

    return check


def no_template(cluster: Cluster, vmid: int) -> None:
    """Like ``stopped``, but recreates the guest if an earlier round made it a template."""
    if "template: 1" in (config(cluster, vmid) or ""):
        cluster.remove(vmid)
    stopped(cluster, vmid)


def became_template(cluster: Cluster, vmid: int, done: bool) -> None:
    text = assert_consistent(cluster, vmid)
    assert text is not None
    is_template = "template: 1" in text
    assert is_template or not done, text
    assert text.count(f"/base-{vmid}-disk-") == (2 if is_template else 0), text


def clone_source(cluster: Cluster, vmid: int) -> None:
    """Remove the guest ``vmid``, so that a clone can take its id, and prepare a guest on n2 to clone from."""
    cluster.remove(vmid)
    if cluster.owner(_ORIGINAL) != ["n2"]:
        disks = ("--scsi0", "local:0,import-from=/root/source.raw", "--scsi1", "local:0.01,format=qcow2")
        cluster.run_ok("n2", "sh", "-c", _IMAGE)
        cluster.create("n2", _ORIGINAL, *disks, "--net0", "virtio,bridge=vmbr0")


_ORIGINAL = 8499


def stopped(cluster: Cluster, vmid: int) -> None:
    """Prepares a stopped guest with two local disks on n2."""
    if cluster.owner(vmid) != ["n2"] or (config(cluster, vmid) or "").count("\nscsi") != 2:
        cluster.remove(vmid)
        cluster.create("n2", vmid, "--scsi0", "local:0.01,format=qcow2", "--scsi1", "local:0.01",
                       "--net0", "virtio,bridge=vmbr0")  # fmt: skip
    if cluster.status("n2", vmid) == "running":
        cluster.run_ok("n2", "qm", "stop", str(vmid))


def running(cluster: Cluster, vmid: int) -> None:
    if cluster.owner(vmid) != ["n2"] or cluster.status("n2", vmid) != "running":
        stopped(cluster, vmid)
        cluster.run_ok("n2", "qm", "start", str(vmid))


def suspended(cluster: Cluster, vmid: int) -> None:
    """Prepares a hibernated guest."""
    if "lock: suspended" not in (config(cluster, vmid) or ""):
        running(cluster, vmid)
        cluster.run_ok("n2", "qm", "suspend", str(vmid), "--todisk", "1", "--statestorage", "local")


def movable_stopped(cluster: Cluster, vmid: int) -> None:
    """Prepares a stopped guest whose first disk is qcow2."""
    if f"vm-{vmid}-disk-0.qcow2," not in (config(cluster, vmid) or ""):
        cluster.remove(vmid)
    if "unused" in (config(cluster, vmid) or ""):
        cluster.remove(vmid)
    stopped(cluster, vmid)


def movable(cluster: Cluster, vmid: int) -> None:
    movable_stopped(cluster, vmid)
    running(cluster, vmid)


def importable(cluster: Cluster, vmid: int) -> None:
    stopped(cluster, vmid)
    cluster.run_ok("n2", "sh", "-c", _IMAGE)
    # An earlier round may have added disks.
    cluster.run_ok("n2", "qm", "set", str(vmid), "--delete", "unused0,scsi2,scsi3", "--force", "1")


_IMAGE = (
    "test -e /root/source.raw || (truncate -s 64M /root/source.raw && "
    "dd if=/dev/urandom of=/root/source.raw bs=1M count=48 seek=8 conv=notrunc status=none)"
)


def loose_volume(cluster: Cluster, vmid: int) -> None:
    cluster.remove(vmid)
    cluster.run("n2", "pvesm", "alloc", "local", str(vmid), f"vm-{vmid}-disk-5.raw", "1024")


def source_volume(cluster: Cluster, vmid: int) -> None:
    loose_volume(cluster, vmid)
    images = f"/var/lib/vz/images/{vmid}"
    script = f"cp /root/source.raw {images}/vm-{vmid}-disk-5.raw; rm -f {images}/vm-{vmid}-disk-6.raw"
    cluster.run_ok("n2", "sh", "-c", f"{_IMAGE}; {script}")


def volume_is_copied(cluster: Cluster, vmid: int, done: bool) -> None:
    """Assert that the volume's copy either equals the source or does not exist.

    No qemu-img process and no record of a half-made volume may be left.
    """
    source, target = (f"n2:vm-{vmid}-disk-{number}.raw" for number in (5, 6))
    left = disks(cluster, vmid)
    assert left == {source, target} or (left == {source} and not done), left
    if target in left:
        images = f"/var/lib/vz/images/{vmid}"
        cluster.run_ok("n2", "cmp", f"{images}/vm-{vmid}-disk-5.raw", f"{images}/vm-{vmid}-disk-6.raw")
    script = "ls /var/lib/kvorum/half-made 2>/dev/null | grep json; pgrep -x qemu-img"
    assert cluster.run("n2", "sh", "-c", script).stdout == ""


def volume_is_freed(cluster: Cluster, vmid: int, done: bool) -> None:
    """Asserts that the volume is intact or gone. An empty folder may remain until the retry."""
    if done:
        assert disks(cluster, vmid) == set()
    else:
        listing = cluster.run("n2", "sh", "-c", f"ls -A /var/lib/vz/images/{vmid} 2>/dev/null").stdout
        assert listing.split() in ([], [f"vm-{vmid}-disk-5.raw"])


def service_is(active: str) -> Callable[[Cluster, int, bool], None]:
    def check(cluster: Cluster, vmid: int, done: bool) -> None:
        state = cluster.run("n2", "systemctl", "is-active", "cron").stdout.strip()
        assert state == active or not done
        assert state in ("active", "inactive")

    return check


def cron(running: bool) -> Callable[[Cluster, int], None]:
    """Returns a function that installs a dummy cron unit, because the lab's nodes have no cron."""
    unit = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/usr/bin/sleep infinity\n"

    def prepare(cluster: Cluster, vmid: int) -> None:
        cluster.run_ok("n2", "tee", "/run/systemd/system/cron.service", input=unit)
        cluster.run_ok("n2", "systemctl", "daemon-reload")
        cluster.run_ok("n2", "systemctl", "start" if running else "stop", "cron")

    return prepare


_VM = "/nodes/n2/qemu/{vmid}"
KINDS = {
    "create": Kind("POST /nodes/{node}/qemu", "/nodes/n2/qemu", {
        "memory": 64, "scsi0": "local:0.01,format=qcow2", "scsi1": "local:0.01",
        "net0": "virtio,bridge=vmbr0",
    }, 0.12, no_guest, has_config("scsi0: local:", "scsi1: local:")),
    "create and start": Kind("POST /nodes/{node}/qemu", "/nodes/n2/qemu", {
        "memory": 64, "vga": "none", "scsi0": "local:0.01,format=qcow2", "start": 1,
    }, 0.3, no_guest, has_config("scsi0: local:")),
    "create by import": Kind("POST /nodes/{node}/qemu", "/nodes/n2/qemu", {
        "memory": 64, "scsi0": "local:0,import-from=/root/source.raw",
    }, 0.2, lambda c, v: (c.run_ok("n2", "sh", "-c", _IMAGE), no_guest(c, v))[1],
        has_config("scsi0: local:")),
    "import": Kind("POST /kvorum/nodes/{node}/qemu/{vmid}/import-disk", "/kvorum" + _VM + "/import-disk", {
        "source": "/root/source.raw", "storage": "local",
    }, 0.2, importable, has_config("unused0: local:")),
    "drop disks": Kind("POST /nodes/{node}/qemu/{vmid}/config", _VM + "/config", {
        "delete": "scsi1", "force": 1,
    }, 0.03, stopped, disk_is_dropped),
    "add a disk": Kind("POST /nodes/{node}/qemu/{vmid}/config", _VM + "/config", {
        "scsi2": "local:0.01,format=qcow2", "scsi3": "local:0.01",
    }, 0.06, importable, has_config("scsi2: local:", "scsi3: local:")),
    "move a disk": Kind("POST /nodes/{node}/qemu/{vmid}/move_disk", _VM + "/move_disk", {
        "disk": "scsi0", "storage": "local", "format": "raw", "delete": 1,
    }, 0.3, movable, has_config("scsi0: local:", "-disk-2.raw")),
    "move a disk, switched off": Kind("POST /nodes/{node}/qemu/{vmid}/move_disk", _VM + "/move_disk", {
        "disk": "scsi0", "storage": "local", "format": "raw",
    }, 0.2, movable_stopped, has_config("scsi0: local:", "unused0: local:", "-disk-2.raw")),
    "look for disks": Kind("POST /kvorum/nodes/{node}/rescan", "/kvorum/nodes/n2/rescan", {}, 0.05,
                           stopped, has_config("scsi0: local:")),
    "destroy": Kind("DELETE /nodes/{node}/qemu/{vmid}", _VM, {}, 0.03, stopped, is_destroyed),
    "snapshot": Kind("POST /nodes/{node}/qemu/{vmid}/snapshot", _VM + "/snapshot", {"snapname": "one"}, 0.15,
                     qcow2_guest(runs=False, taken=False), has_snapshot(True)),
    "snapshot with memory": Kind("POST /nodes/{node}/qemu/{vmid}/snapshot", _VM + "/snapshot", {
        "snapname": "one", "vmstate": 1,
    }, 0.6, qcow2_guest(runs=True, taken=False), has_snapshot(True)),
    "rollback": Kind("POST /nodes/{node}/qemu/{vmid}/snapshot/{snapname}/rollback",
                     _VM + "/snapshot/one/rollback", {}, 0.2, qcow2_guest(runs=True, taken=True),
                     has_snapshot(True)),
    "delete a snapshot": Kind("DELETE /nodes/{node}/qemu/{vmid}/snapshot/{snapname}", _VM + "/snapshot/one",
                              {}, 0.15, qcow2_guest(runs=False, taken=True), has_snapshot(False)),
    "clone": Kind("POST /nodes/{node}/qemu/{vmid}/clone", f"/nodes/n2/qemu/{_ORIGINAL}/clone", {
        "newid": "{vmid}",
    }, 0.3, clone_source, has_config("scsi0: local:", "scsi1: local:")),
    "template": Kind("POST /nodes/{node}/qemu/{vmid}/template", _VM + "/template", {}, 0.1, no_template,
                     became_template),
    "start": Kind("POST /nodes/{node}/qemu/{vmid}/status/start", _VM + "/status/start", {}, 0.25, stopped,
                  has_status("running")),
    "stop": Kind("POST /nodes/{node}/qemu/{vmid}/status/stop", _VM + "/status/stop", {}, 0.1, running,
                 has_status("stopped")),
    "shutdown": Kind("POST /nodes/{node}/qemu/{vmid}/status/shutdown", _VM + "/status/shutdown",
                     {"forceStop": 1, "timeout": 1}, 1.2, running, has_status("stopped")),
    "start all": Kind("POST /nodes/{node}/startall", "/nodes/n2/startall", {"vms": "{vmid}"}, 0.25,
                      stopped, has_status("running")),
    "stop all": Kind("POST /nodes/{node}/stopall", "/nodes/n2/stopall", {"vms": "{vmid}", "timeout": 1}, 1.2,
                     running, has_status("stopped")),
    "reset": Kind("POST /nodes/{node}/qemu/{vmid}/status/reset", _VM + "/status/reset", {}, 0.01, running,
                  has_status("running")),
    "suspend": Kind("POST /nodes/{node}/qemu/{vmid}/status/suspend", _VM + "/status/suspend", {}, 0.02,
                    running, has_status("running")),
    "suspend to disk": Kind("POST /nodes/{node}/qemu/{vmid}/status/suspend", _VM + "/status/suspend",
                            {"todisk": 1, "statestorage": "local"}, 0.6, running, is_hibernated(True)),
    "wake": Kind("POST /nodes/{node}/qemu/{vmid}/status/start", _VM + "/status/start", {}, 0.6, suspended,
                 is_hibernated(False)),
    "resume": Kind("POST /nodes/{node}/qemu/{vmid}/status/resume", _VM + "/status/resume", {}, 0.02,
                   running, has_status("running")),
    "migrate": Kind("POST /nodes/{node}/qemu/{vmid}/migrate", _VM + "/migrate",
                    {"target": "n3", "online": 1, "with-local-disks": 1}, 1.5, running, is_on("n2", "n3"),
                    settles_s=20.0),
    "migrate, the target's daemon": Kind("POST /nodes/{node}/qemu/{vmid}/migrate", _VM + "/migrate",
                    {"target": "n3", "online": 1, "with-local-disks": 1}, 1.5, running, is_on("n2", "n3"),
                    daemon="n3", settles_s=RETRY_S + 20.0),  # the source keeps its disks until n3 answers
    "migrate switched off": Kind("POST /nodes/{node}/qemu/{vmid}/migrate", _VM + "/migrate",
                    {"target": "n3"}, 0.8, stopped, is_on("n2", "n3"), settles_s=20.0),
    "copy a volume": Kind("POST /nodes/{node}/storage/{storage}/content/{volume}",
                    "/nodes/n2/storage/local/content/local:{vmid}/vm-{vmid}-disk-5.raw",
                    {"target": "local:{vmid}/vm-{vmid}-disk-6.raw"}, 0.2, source_volume, volume_is_copied),
    "free a volume": Kind("DELETE /nodes/{node}/storage/{storage}/content/{volume}",
                    "/nodes/n2/storage/local/content/local:{vmid}/vm-{vmid}-disk-5.raw", {}, 0.01,
                    loose_volume, volume_is_freed),
    "start a service": Kind("POST /nodes/{node}/services/{service}/start",
                            "/nodes/n2/services/cron/start", {}, 0.06, cron(False), service_is("active")),
    "stop a service": Kind("POST /nodes/{node}/services/{service}/stop", "/nodes/n2/services/cron/stop", {},
                           0.06, cron(True), service_is("inactive")),
    "restart a service": Kind("POST /nodes/{node}/services/{service}/restart",
                              "/nodes/n2/services/cron/restart", {}, 0.06, cron(True), service_is("active")),
    "reload a service": Kind("POST /nodes/{node}/services/{service}/reload",
                             "/nodes/n2/services/cron/reload", {}, 0.06, cron(True), service_is("active")),
}  # fmt: skip


def test_each_listed_task_is_killed() -> None:
    assert {kind.declared for kind in KINDS.values()} == KILLED


@pytest.fixture
def vmid(cluster: Cluster) -> Iterator[int]:
    """A guest id. The guest is removed after the test."""
    number = next(_NUMBERS)
    yield number
    cluster.lab.recover()
    cluster.settled()
    cluster.remove(number)
    cluster.remove(_ORIGINAL)
    for node in ("n1", "n2", "n3"):
        cluster.run(node, "sh", "-c", f"rm -rf /var/lib/vz/images/{number}")
    cluster.run("n2", "sh", "-c", "systemctl stop cron; rm -f /run/systemd/system/cron.service")


_NUMBERS = iter(range(8500, 8600))


@pytest.mark.timeout(4 * 3600 if SOAK else 300)
@pytest.mark.parametrize("name", KINDS)
def test_a_task_whose_daemon_is_killed_is_marked_and_leaves_no_leftovers(
    cluster: Cluster, vmid: int, name: str
) -> None:
    kind, moments = KINDS[name], random.Random(f"{SEED} {name}")
    for _ in range(TIMES):
        delay_s = moments.random() * kind.duration_s
        description = f"KVORUM_KILL_SEED={SEED} {name}, killed after {delay_s * 1000:.1f} ms"
        print(description)
        kind.prepare(cluster, vmid)
        try:
            ended = begin_and_kill(cluster, kind, vmid, delay_s)
            cluster.settled()
            print(f"  {ended.status}")
            check_marked(cluster, kind, ended)
            check_until_settled(cluster, kind, vmid, ended.status == "OK")
            kind.prepare(cluster, vmid)
            retry = run_task(cluster, kind, vmid, 0, kill=False)
            assert retry.status == "OK", retry
            kind.check(cluster, vmid, True)
        except BaseException as error:
            error.add_note(description)
            raise


def check_until_settled(cluster: Cluster, kind: Kind, vmid: int, done: bool) -> None:
    """Runs the kind's check, and retries until ``settles_s`` has passed."""
    deadline = time.monotonic() + kind.settles_s
    while True:
        try:
            return kind.check(cluster, vmid, done)
        except AssertionError:
            if time.monotonic() > deadline:
                raise


def begin_and_kill(cluster: Cluster, kind: Kind, vmid: int, delay_s: float) -> TaskResult:
    if kind.daemon == kind.node:
        return run_task(cluster, kind, vmid, delay_s, kill=True)
    kill_command = "systemctl kill -s KILL --kill-whom=main pvedaemon"
    script = f"systemctl reset-failed pvedaemon; sleep {delay_s}; {kill_command}"
    with cluster.following(kind.daemon, "sh", "-c", script) as killing:
        ended = run_task(cluster, kind, vmid, 0, kill=False)
        assert killing.end() == 0
    return ended


def check_marked(cluster: Cluster, kind: Kind, ended: TaskResult) -> None:
    """Assert that the task's log ends with exactly one status line.

    The task lists of the node and the cluster must both show the task's status.
    """
    ends = [line for line in ended.log if line.startswith("TASK ")]
    assert len(ends) == 1 and ends[0] == ended.log[-1], ended
    if kind.daemon == kind.node:
        assert ended.status in (INTERRUPTED, "OK"), ended
    for path, node in ((f"/nodes/{kind.node}/tasks", kind.node), ("/cluster/tasks", kind.node)):
        rows = cluster.get(node, path)
        assert isinstance(rows, list)
        assert [row["status"] for row in rows if row["upid"] == ended.upid] == [ended.status], path
