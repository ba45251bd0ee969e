"""Cuts a real node's power at one step of a guest operation, then checks the node.

The guest, including its disks' contents, must be in the old or the new state, and it must start. Leftovers
must be removed automatically, and a retry must work.

The store and the images are on two separate disks that lose unsynced writes (``devtools/lab/lossy.py``). So
syncing one disk does not save the writes to the other.
"""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field

from held import GUESTS, arm, held, hold_daemons
from lab_cluster import Cluster

from kvorum.devtools.lab import LabError

NODE = "n1"
CONSISTENT_S = 60.0
"""The time limit for the node to become consistent after the power is back."""
COMMAND_S = 90.0

LOSSY_DISK_UNIT = """[Unit]
Description=A disk that forgets what was not synced
Before=pvedaemon.service
[Service]
Type=exec
ExecStartPre=/usr/bin/mkdir -p /var/lib/walk/disk /mnt/walk
ExecStart=/bin/sh -c 'exec /usr/lib/kvorum/bin/python -I -m kvorum.devtools.lab.lossy \
/var/lib/walk/disk /mnt/walk 1'
ExecStartPost=/bin/sh -c 'until mountpoint -q /mnt/walk; do sleep 0.05; done'
ExecStartPost=/usr/bin/mkdir -p /mnt/walk/one /mnt/walk/two
ExecStartPost=/bin/chmod 0711 /mnt/walk /mnt/walk/one /mnt/walk/two
[Install]
RequiredBy=pvedaemon.service
"""

CREATE_GUEST = """
import os, shutil, subprocess, sys
snapshots = int(sys.argv[1])
def io(path, kind, *commands):
    words = [word for command in commands for word in ("-c", command)]
    subprocess.run(["qemu-io", "-f", kind, *words, path], check=True, stdout=subprocess.DEVNULL)
def sync(path):
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)
for vmid in (101, 100):
    for node in (f"/etc/pve/nodes/n1/qemu-server/{vmid}.conf",):
        if os.path.exists(node):
            os.unlink(node)
for storage in ("one", "two"):
    shutil.rmtree(f"/mnt/walk/{storage}/images", ignore_errors=True)
shutil.rmtree("/var/lib/vz/images/100", ignore_errors=True)
os.makedirs("/mnt/walk/one/images/100")
os.chmod("/mnt/walk/one/images", 0o711)
os.chmod("/mnt/walk/one/images/100", 0o711)
text = "memory: 32\\nvga: none\\nscsihw: virtio-scsi-pci\\nvmstatestorage: local\\n"
for number, kind in enumerate(("qcow2", "qcow2" if snapshots else "raw")):
    name = f"vm-100-disk-{number}.{kind}"
    path = f"/mnt/walk/one/images/100/{name}"
    subprocess.run(["qemu-img", "create", "-q", "-f", kind, path, "4M"], check=True)
    io(path, kind, f"write -P {number + 1} 0 3M")
    if snapshots:
        subprocess.run(["qemu-img", "snapshot", "-c", "old", path], check=True)
        io(path, kind, f"write -P {number + 11} 0 3M")
    sync(path)
    text += f"scsi{number}: one:100/{name},size=4M\\n"
if snapshots:
    os.makedirs("/var/lib/vz/images/100")
    with open("/var/lib/vz/images/100/vm-100-state-old.raw", "wb") as file:
        file.truncate(1 << 20)
    text = text + "parent: old\\n\\n[old]\\n" + text + "snaptime: 1700000000\\n"
    if snapshots == 2:
        text += "vmstate: local:100/vm-100-state-old.raw\\n"
    else:
        shutil.rmtree("/var/lib/vz/images/100")
sync("/mnt/walk")
with open("/etc/pve/nodes/n1/qemu-server/100.conf", "w") as file:
    file.write(text)
"""

READ_STATE = """
import json, glob, os, re, subprocess
def text(path):
    try:
        return open(path).read()
    except OSError:
        return None
def run(*argv):
    return subprocess.run(argv, capture_output=True, text=True)
def holds(path, kind):
    reads = ("-c", "read -v 0 16", "-c", "read -v 3145712 16")
    result = run("qemu-io", "-r", "-U", "-f", kind, *reads, path)
    found = re.findall(r"^[0-9a-f]{8}:  (..)", result.stdout, flags=re.M)
    return sorted({int(byte, 16) for byte in found}) if len(found) == 2 else result.stdout + result.stderr
LOCKED = r"^(lock: (?!suspended$)|snapstate:)"
places = {"one": "/mnt/walk/one", "two": "/mnt/walk/two", "local": "/var/lib/vz"}
guests = {int(os.path.basename(p)[:-5]): text(p) for p in glob.glob("/etc/pve/nodes/n1/qemu-server/*.conf")}
files = set()
for place in places.values():
    files |= {p for p in glob.glob(f"{place}/images/10[01]/*")}
named, disks, broken = set(), {}, []
for vmid, conf in guests.items():
    disks[vmid] = {}
    main = conf.partition("\\n[")[0]
    for storage, name in set(re.findall(r"(one|two|local):(\\S+?)(?:,|$)", conf, flags=re.M)):
        path = f"{places[storage]}/images/" + "/".join(name.split("/")[-2:])
        named.add(path)
        if not os.path.exists(path):
            broken.append(f"{path} is not there")
    drives = r"^((?:scsi|unused)\\d): (one|two|local):([^,\\s]+)"
    for key, storage, name in re.findall(drives, main, flags=re.M):
        path = f"{places[storage]}/images/" + "/".join(name.split("/")[-2:])
        kind = path.rpartition(".")[2]
        disks[vmid][key] = holds(path, kind)
        if kind == "qcow2":
            check = run("qemu-img", "check", "-U", "-f", "qcow2", path)
            if check.returncode not in (0, 3):  # 3: clusters lost, which harm nobody
                broken.append(f"{path}: {check.stdout}{check.stderr}")
            result = run("qemu-img", "info", "-U", "--output=json", path)
            if result.returncode:
                broken.append(f"{path}: {result.stderr}")
            info = json.loads(result.stdout or "{}")
            inside = sorted(snapshot["name"] for snapshot in info.get("snapshots", []))
            if inside != sorted(re.findall(r"^\\[(?!PENDING)(\\S+)\\]", conf, flags=re.M)):
                broken.append(f"{path} holds the snapshots {inside}")
notes = {p: text(p) for what in ("unfinished", "half-made") for p in glob.glob(f"/var/lib/kvorum/{what}/*")}
print(json.dumps({
    "guests": guests,
    "disks": disks,
    "broken": broken,
    "nobody's": sorted(files - named),
    "notes": notes,
    "locked": [vmid for vmid, conf in guests.items() if re.search(LOCKED, conf, flags=re.M)],
}))
"""

READY = "pvesh get /nodes/n1/qemu --output-format json >/dev/null 2>&1"


@dataclass(frozen=True, slots=True)
class Change:
    """An operation on VM 100, and the state that it starts from."""

    command: Sequence[str]
    running: bool = False
    snapshots: int = 0
    """1 if the guest starts with the snapshot ``old``, or 2 if that snapshot also includes the memory."""
    before: Sequence[Sequence[str]] = ()
    """Commands that prepare the operation. They are never interrupted."""


_SUSPEND = ("qm", "suspend", "100", "--todisk", "1")
"""The command that hibernates the guest.

As with snapshots, the memory is saved to the storage ``local``, because the lossy disk is too small for it.
"""
CHANGES = {
    "full clone": Change(("qm", "clone", "100", "101", "--full", "1", "--storage", "two")),
    "full clone of a running guest": Change(
        ("qm", "clone", "100", "101", "--full", "1", "--storage", "two"), running=True
    ),
    "linked clone": Change(("qm", "clone", "100", "101"), before=(("qm", "template", "100"),)),
    "template": Change(("qm", "template", "100")),
    "move": Change(("qm", "disk", "move", "100", "scsi0", "two", "--delete", "1")),
    "move of a running guest's disk": Change(
        ("qm", "disk", "move", "100", "scsi0", "two", "--delete", "1"), running=True
    ),
    "move of a running guest's disk that stays": Change(
        ("qm", "disk", "move", "100", "scsi1", "two", "--format", "qcow2"), running=True
    ),
    "snapshot": Change(("qm", "snapshot", "100", "new"), snapshots=1),
    "snapshot of a running guest": Change(("qm", "snapshot", "100", "new"), running=True, snapshots=1),
    "snapshot with memory": Change(
        ("qm", "snapshot", "100", "new", "--vmstate", "1"), running=True, snapshots=1
    ),
    "suspension to disk": Change(_SUSPEND, running=True),
    "waking from disk": Change(("qm", "start", "100"), before=(("qm", "start", "100"), _SUSPEND)),
    "deletion of a snapshot": Change(("qm", "delsnapshot", "100", "old"), snapshots=2),
    "deletion of a running guest's snapshot": Change(
        ("qm", "delsnapshot", "100", "old"), running=True, snapshots=2
    ),
    "rollback": Change(("qm", "rollback", "100", "old"), snapshots=1),
    "rollback of a running guest": Change(("qm", "rollback", "100", "old"), running=True, snapshots=1),
}


@dataclass(frozen=True, slots=True)
class Case:
    """A power cut at one point of an operation."""

    change: str
    point: str

    def __str__(self) -> str:
        return f"{self.change}: cut {self.point}"


@dataclass
class Walk:
    """Runs power-cut cases on a standalone node. VM 100 is recreated for each case."""

    cluster: Cluster
    _points: dict[str, list[str]] = field(default_factory=dict)
    _old_and_new: dict[str, tuple[object, object]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        run_ok = self.cluster.run_ok
        self.cluster.add_lossy_disks(NODE)
        run_ok(NODE, "sh", "-c", "cat > /etc/systemd/system/walk-disk.service", input=LOSSY_DISK_UNIT)
        run_ok(NODE, "sh", "-c", "mv /var/lib/kvorum /var/lib/pve-cluster/state && "
            "ln -s pve-cluster/state /var/lib/kvorum && systemctl enable --now walk-disk")  # fmt: skip
        hold_daemons(self.cluster, (NODE,), GUESTS)
        for name in ("one", "two"):
            run_ok(NODE, "pvesm", "add", "dir", name, "--path", f"/mnt/walk/{name}", "--content", "images")

    def points(self, change: str) -> list[str]:
        """Returns the points at which the power can be cut: before each step, and after the last one.

        An uninterrupted run of the operation finds these points.
        """
        if change not in self._points:
            before = self._prepare(change)
            arm(self.cluster, NODE, "nowhere")
            self.cluster.run_ok(NODE, *CHANGES[change].command, timeout_s=COMMAND_S)
            passed = self.cluster.run_ok(NODE, "cat", "/run/walk/passed").split("\n")[:-1]
            self._points[change] = [p for p in passed if p.startswith("before")] + passed[-1:]
            report = self.read_state()
            assert not report["broken"], f"{change}: {report}"
            self._old_and_new[change] = before, self._comparable(report)
            assert self._old_and_new[change][0] != self._old_and_new[change][1], f"{change} changes nothing"
        return self._points[change]

    def all_cases(self, change: str) -> list[Case]:
        """Returns all cases of an operation."""
        return [Case(change, point) for point in self.points(change)]

    def run_case(self, case: Case) -> str:
        """Cuts and restores the power, checks the node and retries if needed. Returns the outcome as text."""
        change = CHANGES[case.change]
        self._prepare(case.change)
        with ThreadPoolExecutor(1) as pool:
            arm(self.cluster, NODE, case.point)
            future = pool.submit(self._run, change.command)
            with held(self.cluster, NODE):
                self.cluster.lab.cut(NODE)
            _wait_for_command(future)
        self.cluster.lab.power(NODE)
        self.cluster.until(NODE, READY, CONSISTENT_S)
        applied = self._wait_until_consistent(case)
        self._check_guests_start(case)
        if not applied:
            if change.running:
                self.cluster.run_ok(NODE, "qm", "start", "100")
            self.cluster.run_ok(NODE, *change.command, timeout_s=COMMAND_S)
            assert self._wait_until_consistent(case), f"{case}: the second try did nothing"
        return "done" if applied else "as before, and the second try works"

    def read_state(self) -> dict[str, object]:
        """Returns the state of the guests, the images and the intent log."""
        report: dict[str, object] = json.loads(self.cluster.run_ok(NODE, "python3", "-c", READ_STATE))
        return report

    def _prepare(self, change: str) -> object:
        """Prepares VM 100 for the operation and returns its state."""
        for vmid in ("100", "101"):
            self.cluster.run(NODE, "sh", "-c", f"test ! -e /run/qemu-server/{vmid}.pid || qm stop {vmid}")
        self.cluster.run_ok(NODE, "python3", "-c", CREATE_GUEST, str(CHANGES[change].snapshots))
        for command in CHANGES[change].before:
            self.cluster.run_ok(NODE, *command)
        if CHANGES[change].running:
            self.cluster.run_ok(NODE, "qm", "start", "100")
        return self._comparable(self.read_state())

    def _run(self, argv: Sequence[str]) -> str:
        try:
            result = self.cluster.run(NODE, *argv, timeout_s=COMMAND_S)
        except LabError as error:
            return str(error)
        return result.stdout + result.stderr

    def _comparable(self, report: dict[str, object]) -> object:
        """Returns the configurations and the disks' contents, without lines that differ on every run."""
        guests: dict[str, str] = report["guests"]  # type: ignore[assignment]
        configs = {
            vmid: sorted(
                line
                for line in text.splitlines()
                if not line.startswith(("snaptime", "vmgenid", "meta", "net"))
            )
            for vmid, text in guests.items()
        }
        return configs, report["disks"]

    def _wait_until_consistent(self, case: Case) -> bool:
        """Waits for the old or the new state, without leftovers. Returns True for the new state."""
        deadline = time.monotonic() + CONSISTENT_S
        before, after = self._old_and_new[case.change]
        while True:
            report = self.read_state()
            state = self._comparable(report)
            clean = not any(report[key] for key in ("broken", "nobody's", "notes", "locked"))
            if clean and state in (before, after):
                return state == after
            if time.monotonic() > deadline:
                raise AssertionError(
                    f"{case}: neither as before nor as after {CONSISTENT_S:g} s later:\n"
                    f"{json.dumps(report, indent=1)}\nbefore: {before}\nafter: {after}"
                )

    def _check_guests_start(self, case: Case) -> None:
        """Checks that each guest except a template starts and stops."""
        guests: dict[str, str] = self.read_state()["guests"]  # type: ignore[assignment]
        for vmid, text in guests.items():
            if "template: 1" in text:
                continue
            self.cluster.run_ok(NODE, "qm", "start", vmid)
            assert self.cluster.status(NODE, int(vmid)) == "running", case
            self.cluster.run_ok(NODE, "qm", "stop", vmid)


def _wait_for_command(future: Future[str]) -> str:
    try:
        return future.result(COMMAND_S + 30)
    except (subprocess.SubprocessError, TimeoutError) as error:
        raise AssertionError(f"the command did not end: {error}") from None
