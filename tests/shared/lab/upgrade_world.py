"""Fills a cluster of the released version with typical user data, and monitors it during an upgrade."""

from __future__ import annotations

import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import time
import urllib.parse
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pyotp
from lab_cluster import NODES, SHARED, Cluster, address
from lab_guest import wait_count
from lab_volumes import path_of

from kvorum.devtools.lab.commands import find_deb
from kvorum.devtools.lab.demo import DemoCluster, Demonstration
from kvorum.devtools.lab.image import build
from kvorum.devtools.lab.plan import OFFERED, PACKAGES
from kvorum.devtools.lab.rootfs import cached_root, dependencies

RELEASES = re.findall(r"(?m)^([\d.]+) ", (Path(__file__).parents[3] / "packaging/releases").read_text())
LAST_RELEASE = f"kvorum_{RELEASES[-1]}_amd64.deb"
DISKS, STOPPED, TEMPLATE, CLONE, INTERRUPTED = 701, 702, 710, 711, 720
"""The ids of the guests.

In order: one with a local disk of each kind, a stopped one, a template, its hibernated linked clone, and one
whose migration is interrupted. ``make_counting_guest`` adds a guest that runs a counter.
"""
VOLUMES = {
    "scsi0": f"local:{DISKS}/vm-{DISKS}-disk-0.raw",
    "scsi1": f"bt:{DISKS}/vm-{DISKS}-disk-0.raw",
    "scsi2": f"zp:vm-{DISKS}-disk-0",
}
USER, PASSWORD = "joe@pve", "correct horse"
NOTES = "Kept for Grüße from before the upgrade"

# Writes numbered files until its input ends. Prints each number, the start and end time, and the error.
_WRITER = """
import json, sys, threading, time
ended, number = threading.Event(), 0
threading.Thread(target=lambda: (sys.stdin.read(), ended.set()), daemon=True).start()
while not ended.is_set():
    number, start, failure = number + 1, time.monotonic(), ""
    try:
        with open(f"/etc/pve/written/{sys.argv[1]}-{number}", "w") as file:
            file.write(str(number))
    except OSError as error:
        failure = str(error)
    print(json.dumps([number, start, time.monotonic(), failure]), flush=True)
    ended.wait(0.2)
"""


@dataclass(frozen=True, slots=True)
class TimedWrite:
    """One write to /etc/pve. Times are in seconds. ``error`` is empty if the write succeeded."""

    number: int
    started_at: float
    ended_at: float
    error: str


@dataclass
class World:
    """The cluster, and the state that must survive the upgrade."""

    cluster: Cluster
    ticket: dict[str, str]
    """The headers of a login from before the upgrade."""
    token: str = ""
    """The ``Authorization`` header of an API token."""
    totp: pyotp.TOTP = field(default_factory=lambda: pyotp.TOTP(pyotp.random_base32()))
    join_token: str = ""
    context: ssl.SSLContext = field(default_factory=ssl.create_default_context)
    counted_at_snapshot: int = 0
    counted_at_sleep: int = 0

    def send(
        self, node: str, verb: str, path: str, form: dict[str, str] | None = None, **headers: str
    ) -> tuple[int, object]:
        """Sends one HTTPS request to a node from outside. Returns the status and the data."""
        connection = http.client.HTTPSConnection(node, 8006, timeout=30, context=self.context)
        sock = self.cluster.lab.socket()
        sock.settimeout(30)
        sock.connect((address(self.cluster.lab, node, 0), 8006))
        connection.sock = self.context.wrap_socket(sock, server_hostname=node)
        try:
            body = urllib.parse.urlencode(form) if form else None
            kind = {"Content-Type": "application/x-www-form-urlencoded"} if form else {}
            connection.request(verb, path, body, {**kind, **(headers or self.ticket)})
            response = connection.getresponse()
            text = response.read().decode()
            return response.status, json.loads(text).get("data") if text.startswith("{") else text
        finally:
            connection.close()

    def get(self, node: str, path: str) -> object:
        """Returns the result of a GET request, made with the login from before the upgrade."""
        status, data = self.send(node, "GET", f"/api2/json{path}")
        assert status == 200, (node, path, status, data)
        return data

    def log_in(self, node: str, user: str, password: str, **fields: str) -> dict[str, str]:
        """Logs in and returns the answer."""
        form = {"username": user, "password": password, **fields}
        status, data = self.send(node, "POST", "/api2/json/access/ticket", form, Accept="application/json")
        assert status == 200 and isinstance(data, dict), (status, data)
        return data


def released(name: str) -> Path:
    """Returns the package of a release."""
    package = Path(__file__).parents[3] / "build/released" / name
    assert package.is_file(), f"a released package is missing: run `make build/released/{name}`"
    return package


def checkout() -> Path:
    """Returns the package built from this checkout."""
    package = find_deb(os.environ.get("KVORUM_LAB_DEB", "auto"))
    assert package is not None, "no package in dist/: run `make deb`"
    return package


def released_roots(name: str) -> dict[str, Path]:
    """Returns the root file systems for a lab that runs a released package."""
    package = released(name)
    # Install the new package's dependencies now, because the nodes can't download them later.
    packages = sorted({*PACKAGES, *dependencies(checkout())})
    return {"node": cached_root("node", packages, package, offered=OFFERED)}


def running_version(cluster: Cluster, node: str) -> str:
    """Returns the version of the daemon that answers on a node."""
    answer = cluster.get(node, "/version")
    assert isinstance(answer, dict)
    return bytes.fromhex(answer["repoid"]).decode()


def logged_in(cluster: Cluster) -> World:
    """Returns the cluster with a login as root."""
    context = ssl.create_default_context(cadata=cluster.run_ok("n1", "cat", "/etc/pve/pve-root-ca.pem"))
    world = World(cluster, {}, context=context)
    world.ticket = headers(world.log_in("n1", "root@pam", cluster.lab.password))
    return world


def populate(cluster: Cluster) -> World:
    """Fills the cluster with settings, users, guests and a join token."""
    world = logged_in(cluster)
    configure(cluster)
    make_users(world)
    make_guests(world)
    world.join_token = _first_group(
        r"--token (kvorum-join-\S+)", cluster.run_ok("n1", "pvecm", "token", "--minutes", "60")
    )
    return world


def headers(login: dict[str, str]) -> dict[str, str]:
    """Returns the headers that a browser sends after this login."""
    cookie = f"PVEAuthCookie={urllib.parse.quote(login['ticket'], safe='')}"
    return {"Cookie": cookie, "CSRFPreventionToken": login["CSRFPreventionToken"]}


def configure(cluster: Cluster) -> None:
    """Adds a storage of each kind, and sets cluster options and votes."""
    run_ok = cluster.run_ok
    run_ok("n1", "pvesm", "add", "btrfs", "bt", "--path", "/mnt/btrfs", "--content", "images")
    run_ok("n1", "pvesm", "add", "zfspool", "zp", "--pool", "tank", "--sparse", "1")
    run_ok("n1", "pvesh", "set", "/cluster/options", "--keyboard", "de", "--description", NOTES)
    for node in ("n1", "n2"):  # any two nodes then have at least 3 of the 5 votes
        run_ok("n1", "pvecm", "votes", node, "2")
    run_ok("n1", "mkdir", "/etc/pve/written")


def make_users(world: World) -> None:
    """Creates a user with a role, a group, a pool, a token and a second factor."""
    run_ok = world.cluster.run_ok
    for words in (
        ("group", "add", "team"),
        ("role", "add", "Operator", "--privs", "VM.Audit,VM.PowerMgmt"),
        ("pool", "add", "web"),
        ("user", "add", USER, "--password", PASSWORD, "--groups", "team"),
        ("acl", "modify", "/pool/web", "--groups", "team", "--roles", "Operator"),
    ):
        run_ok("n1", "pveum", *words)
    arguments = ("user", "token", "add", USER, "ci", "--privsep", "0", "--output-format", "json")
    created = json.loads(run_ok("n1", "pveum", *arguments))
    world.token = f"PVEAPIToken={created['full-tokenid']}={created['value']}"
    form = {
        "type": "totp",
        "totp": world.totp.provisioning_uri(),
        "value": world.totp.now(),
        "password": PASSWORD,
    }
    joe = headers(world.log_in("n1", USER, PASSWORD))
    status, data = world.send("n1", "POST", f"/api2/json/access/tfa/{USER}", form, **joe)
    assert status == 200, data


def make_guests(world: World) -> None:
    """Creates the guests from ``DISKS`` to ``INTERRUPTED``."""
    cluster = world.cluster
    drives = [word for key, volume in VOLUMES.items() for word in (f"--{key}", _new_volume_like(volume))]
    cluster.create("n2", DISKS, *drives)
    for volume in VOLUMES.values():
        script = f"printf 'before {DISKS}' | dd of={path_of(volume)} conv=notrunc,fsync status=none"
        cluster.run_ok("n2", "sh", "-c", script)
    cluster.run_ok("n2", "qm", "start", str(DISKS))
    cluster.run_ok("n2", "qm", "set", str(DISKS), "--memory", "96")  # pending until the next start
    cluster.create("n1", STOPPED, "--description", NOTES, "--scsi0", f"{SHARED}:0.01")
    cluster.run_ok("n1", "pveum", "pool", "modify", "web", "--vms", str(STOPPED))
    cluster.create("n3", INTERRUPTED, "--scsi0", "local:0.0625,format=raw")
    disk = path_of(f"local:{INTERRUPTED}/vm-{INTERRUPTED}-disk-0.raw")
    cluster.run_ok("n3", "dd", "if=/dev/urandom", f"of={disk}", "bs=1M", "count=60", "conv=notrunc")
    cluster.run_ok("n3", "qm", "start", str(INTERRUPTED))
    shutil.copyfile(build(), cluster.lab.places.shared / "pulse.qcow2")
    cluster.create("n3", TEMPLATE, "--memory", "256", "--serial0", "socket")
    target = ("--format", "qcow2", "--target-disk", "virtio0")
    cluster.run_ok("n3", "qm", "disk", "import", str(TEMPLATE), "/mnt/shared/pulse.qcow2", SHARED, *target)
    cluster.run_ok("n3", "qm", "set", str(TEMPLATE), "--boot", "order=virtio0")
    cluster.run_ok("n3", "qm", "template", str(TEMPLATE))
    cluster.run_ok("n3", "qm", "clone", str(TEMPLATE), str(CLONE))
    cluster.run_ok("n3", "qm", "start", str(CLONE))
    world.counted_at_sleep = wait_count(cluster, "n3", CLONE)
    cluster.run_ok("n3", "qm", "suspend", str(CLONE), "--todisk", "1", "--statestorage", "local")


def make_counting_guest(cluster: Cluster) -> Demonstration:
    """Creates the guest that runs a counter, on the shared storage, without starting it."""
    stage = DemoCluster(cluster.lab)
    stage.nodes = list(NODES)
    stage.add_guest_route()
    return Demonstration.create(stage)


def _new_volume_like(volume: str) -> str:
    """Returns the setting that creates a small volume on the same storage as ``volume``."""
    storage = volume.partition(":")[0]
    return f"{storage}:0.01" + (",format=raw" if storage == "local" else "")


def _first_group(pattern: str, text: str) -> str:
    match = re.search(pattern, text)
    assert match, text
    return match[1]


# What is compared before and after

_REPORTED = "notification-state.json"


def files(world: World) -> dict[str, object]:
    """Returns the checksums of the files in /etc/pve.

    Files are left out if an upgrade, a migration or a lock changes them. The reported problems stand for
    their file, because a slow upgrade rightly adds ``versions-differ`` to it.
    """
    excluded = " ".join(
        f"! -path '{pattern}'"
        for pattern in ("*/qemu-server/*", "*/written/*", "*/priv/lock/*", "*/version.json", f"./{_REPORTED}")
    )
    script = f"cd /etc/pve && find . -type f ! -name '.*' {excluded} -exec sha256sum {{}} +"
    lines = world.cluster.run_ok("n1", "sh", "-c", script).splitlines()
    checksums = {path: checksum for checksum, path in (line.split(maxsplit=1) for line in lines)}
    return checksums | _reported_problems(world)


def _reported_problems(world: World) -> dict[str, object]:
    """Returns the problems that were sent as notifications. One that is forgotten would be sent again."""
    script = f"cd /etc/pve && if test -e {_REPORTED}; then cat {_REPORTED}; else echo {{}}; fi"
    reported = json.loads(world.cluster.run_ok("n1", "sh", "-c", script))
    return {f"{_REPORTED}: {key}": "reported" for key in reported.get("problem", ())}


def configurations(world: World) -> dict[str, object]:
    """Returns the configurations of the guests that the test does not change."""
    script = "cat /etc/pve/nodes/*/qemu-server/{}.conf"
    return {
        str(vmid): world.cluster.run_ok("n1", "sh", "-c", script.format(vmid))
        for vmid in (STOPPED, TEMPLATE, CLONE)
    }


def revisions(world: World) -> dict[str, object]:
    """Returns the history of two files: each revision with its time and author."""
    by_key: dict[str, object] = {}
    for path in ("storage.cfg", "corosync.conf"):
        arguments = ("pvecm", "config", "history", path, "--output-format", "json")
        for row in json.loads(world.cluster.run_ok("n1", *arguments)):
            by_key[f"{path} {row['revision']}"] = row
    return by_key


def tasks(world: World) -> dict[str, object]:
    """Returns each node's finished tasks with their results and logs."""
    by_upid: dict[str, object] = {}
    for node in NODES:
        rows = world.get(node, f"/nodes/{node}/tasks?limit=500")
        assert isinstance(rows, list)
        for row in rows:
            if "endtime" in row:
                log = world.get(node, f"/nodes/{node}/tasks/{row['upid']}/log?limit=500")
                by_upid[row["upid"]] = (row, log)
    return by_upid


def cluster_log(world: World) -> dict[str, object]:
    """Returns the cluster log, newest entry first."""
    rows = world.get("n1", "/cluster/log?max=500")
    assert isinstance(rows, list)
    return {f"{row['node']} {row['time']} {row['msg']}": row["user"] for row in rows}


def figures(world: World) -> dict[str, object]:
    """Returns the round-robin statistics of the nodes and one storage, by time."""
    by_time: dict[str, object] = {}
    for path in (*(f"/nodes/{node}" for node in NODES), "/nodes/n1/storage/local"):
        rows = world.get("n1", f"{path}/rrddata?timeframe=hour&cf=AVERAGE")
        assert isinstance(rows, list)
        for row in rows:
            if len(row) > 1:
                by_time[f"{path} {row['time']}"] = row
    return by_time


COMPARED = {
    "files": files,
    "configurations": configurations,
    "revisions": revisions,
    "tasks": tasks,
    "figures": figures,
}
"""The data that must be complete after the upgrade."""


def read_stored_data(world: World) -> dict[str, dict[str, object]]:
    """Returns the data in ``COMPARED``, plus the cluster log.

    The log is not in ``COMPARED``, because it keeps only its newest entries.
    """
    return {"log": cluster_log(world)} | {name: read(world) for name, read in COMPARED.items()}


@contextmanager
def writing(cluster: Cluster, folder: Path) -> Iterator[dict[str, list[TimedWrite]]]:
    """Writes to /etc/pve on each node during the block. The yielded dict is filled when the block ends."""
    writes: dict[str, list[TimedWrite]] = {}
    running = {}
    for node in NODES:
        with (folder / node).open("wb") as output:
            argv = ("python3", "-c", _WRITER, node)
            running[node] = cluster.lab.popen(node, argv, stdin=subprocess.PIPE, stdout=output)
    try:
        yield writes
    finally:
        for process in running.values():
            assert process.stdin is not None
            process.stdin.close()
        for node, process in running.items():
            process.wait(60)
            lines = (folder / node).read_text().splitlines()
            writes[node] = [TimedWrite(*json.loads(line)) for line in lines]


def install_command(cluster: Cluster, package: Path, *options: str) -> tuple[str, ...]:
    """Gives a package to the nodes, and returns the command that installs it as the manual describes."""
    shutil.copyfile(package, cluster.lab.places.shared / package.name)
    argv = ("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "--yes", "--quiet", *options)
    return (*argv, f"/mnt/shared/{package.name}")


def install(cluster: Cluster, node: str, package: Path, *options: str) -> tuple[float, float]:
    """Installs a package. Returns the start and end time in seconds."""
    argv, start = install_command(cluster, package, *options), time.monotonic()
    output = cluster.run_ok(node, *argv, timeout_s=300)
    assert "did not start" not in output, output
    return start, time.monotonic()
