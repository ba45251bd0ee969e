"""Forms a cluster of three lab nodes, and gives tests helpers to run commands and manage guests on it."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from kvorum import devtools
from kvorum.core.errors import KvorumError
from kvorum.devtools.lab import Lab, LabError
from kvorum.devtools.lab.commands import cached_roots, find_deb
from kvorum.devtools.lab.plan import Plan

SCRIPTS = Path(__file__).parent
"""The folder of the scripts that tests run inside lab machines."""
NODES = ("n1", "n2", "n3")
SHARED = "shared"
"""The storage that all nodes see."""
FINGERPRINT = re.compile(r"(?:[0-9A-F]{2}:){31}[0-9A-F]{2}")

# Polls, because /etc/pve/.members gives no event when the membership changes.
_SETTLED = """
import json, socket, sys, time
wanted, quorate, end = sys.argv[1].split(","), int(sys.argv[2]), time.monotonic() + float(sys.argv[3])
members = None
while time.monotonic() < end:
    try:
        members = json.load(open("/etc/pve/.members"))
        online = sorted(name for name, node in members["nodelist"].items() if node["online"])
        if members["cluster"]["quorate"] == quorate and (not quorate or online == wanted):
            if len(sys.argv) > 4:
                for family, address in ((socket.AF_UNIX, sys.argv[4]), (socket.AF_INET, ("127.0.0.1", 8006))):
                    with socket.socket(family) as daemon:
                        daemon.connect(address)
            sys.exit(0)
    except (OSError, ValueError, KeyError) as error:
        members = error
    time.sleep(0.05)
sys.exit(f"the membership is {members}")
"""
_DAEMON = "/run/kvorum/pvedaemon.sock"
_ADD_DEVTOOLS = """
import json, pathlib, sys, kvorum
for name, text in json.load(sys.stdin).items():
    file = pathlib.Path(kvorum.__file__).parent / "devtools" / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
"""


@dataclass
class Cluster:
    """A cluster of three real nodes."""

    lab: Lab

    # commands

    def run(
        self, node: str, *argv: str, input: str | None = None, timeout_s: float = 120.0
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command and returns the result without checking it."""
        return self.lab.exec(node, list(argv), input=input, timeout_s=timeout_s)

    def run_ok(self, node: str, *argv: str, input: str | None = None, timeout_s: float = 120.0) -> str:
        """Runs a command that must succeed, and returns its stdout."""
        return self.lab.exec(node, list(argv), input=input, timeout_s=timeout_s, check=True).stdout

    def add_lossy_disks(self, node: str) -> None:
        """Copies the lab's code to a node, whose package lacks it, so that the node can mount lossy disks."""
        source = Path(devtools.__file__).parent
        files = {str(file.relative_to(source)): file.read_text() for file in source.glob("lab/lossy*.py")}
        files |= {"__init__.py": "", "lab/__init__.py": ""}
        self.run_ok(node, "/usr/lib/kvorum/bin/python", "-Ic", _ADD_DEVTOOLS, input=json.dumps(files))

    def fails(self, node: str, *argv: str, timeout_s: float = 120.0) -> str:
        """Runs a command that must fail, and returns its stdout and stderr."""
        result = self.run(node, *argv, timeout_s=timeout_s)
        assert result.returncode != 0, result
        return result.stdout + result.stderr

    def get(self, node: str, path: str) -> object:
        """Returns the result of a GET request to a node's API."""
        return json.loads(self.run_ok(node, "pvesh", "get", path, "--output-format", "json"))

    def until(self, node: str, script: str, timeout_s: float = 30.0) -> None:
        """Waits until a shell condition holds on a node. The polling interval grows from 50 to 250 ms."""
        loop = f"n=05; until {script}; do sleep 0.$n; test $n = 25 || n=$((n + 5)); done"
        result = self.run(node, "timeout", str(timeout_s), "sh", "-c", loop, timeout_s=timeout_s + 10)
        assert result.returncode == 0, f"{node}: '{script}' did not succeed within {timeout_s:g} s: {result}"

    def until_gone(self, node: str, *patterns: str, timeout_s: float = 30.0) -> None:
        """Wait until no file in a node matches any of these shell patterns."""
        self.until(node, f"! ls -d {' '.join(patterns)} 2>/dev/null | grep -q .", timeout_s)

    # the cluster

    def settled(self, nodes: Iterable[str] = NODES, timeout_s: float = 60.0) -> None:
        """Wait until these nodes form one quorate cluster and their daemons answer."""
        names = sorted(nodes)
        argv = ["python3", "-c", _SETTLED, ",".join(names), "1", str(timeout_s), _DAEMON]
        with ThreadPoolExecutor(len(names)) as pool:
            for name, done in zip(
                names,
                pool.map(lambda node: self.run(node, *argv, timeout_s=timeout_s + 20), names),
                strict=True,
            ):
                assert done.returncode == 0, f"{name}: {done.stderr}"

    def repair(self) -> None:
        """Ends all faults and waits for the cluster. If that is not enough, boots all nodes anew."""
        self.lab.recover()
        try:
            self.settled(timeout_s=30)
        except (AssertionError, KvorumError):
            for node in NODES:
                with contextlib.suppress(LabError):  # its watchdog may have cut it just now
                    self.lab.cut(node)
            self.lab.recover()
            self.settled(timeout_s=120)

    def wait_for_no_quorum(self, node: str, timeout_s: float = 60.0) -> None:
        """Wait until a node knows that it has no quorum."""
        argv = ["python3", "-c", _SETTLED, node, "0", str(timeout_s)]
        result = self.run(node, *argv, timeout_s=timeout_s + 20)
        assert result.returncode == 0, f"{node}: {result.stderr}"

    # guests

    def create(self, node: str, vmid: int, *settings: str) -> None:
        """Creates a small guest with the additional ``settings``.

        A guest with a disk skips network boot, which would take five seconds of processor time.
        """
        disk = next((word[2:] for word in settings if word in ("--scsi0", "--virtio0")), "")
        networked = "--net0" in settings and "--boot" not in settings
        boot = ("--boot", f"order={disk}") if networked and disk else ()
        self.run_ok(
            node, "qm", "create", str(vmid), *overridden("--memory", "64", *boot, "--vga", "none", *settings)
        )

    def status(self, node: str, vmid: int) -> str:
        """Returns the state that ``qm status`` prints. Fails if the VM is on another node."""
        printed = self.run_ok(node, "qm", "status", str(vmid), "--node", "localhost")
        return printed.strip().removeprefix("status: ")

    def pid(self, node: str, vmid: int) -> int:
        """Returns the guest's process id inside the node."""
        return int(self.run_ok(node, "cat", f"/run/qemu-server/{vmid}.pid"))

    def is_alive(self, node: str, pid: int) -> bool:
        """Returns whether the process exists and is not a zombie."""
        result = self.run(node, "grep", "-q", "^State:.[^ZX]", f"/proc/{pid}/status")
        return result.returncode == 0

    def owner(self, vmid: int) -> list[str]:
        """Returns the nodes whose folder has the guest's configuration. There should be at most one."""
        result = self.run("n1", "sh", "-c", f"ls -d /etc/pve/nodes/*/qemu-server/{vmid}.conf")
        return [path.split("/")[4] for path in result.stdout.split()]

    def traces(self, node: str, vmid: int) -> list[str]:
        """Lists a guest's processes, runtime files, taps, disks and scope on a node."""
        script = (
            f"pgrep -a -f 'vm-{vmid}-disk|^qemu.*{vmid}' | grep -v pgrep | cut -c1-80; "
            f"ls -d /run/qemu-server/{vmid}.* /run/qemu-server/*{vmid}*/ /var/lib/kvorum/incoming/{vmid}.* "
            f"/var/lib/vz/images/{vmid} /sys/class/net/tap{vmid}i* 2>/dev/null; "
            f"systemctl --quiet is-active {vmid}.scope && echo {vmid}.scope; true"
        )
        lines = self.run_ok(node, "bash", "-c", script).split("\n")
        return sorted({line for line in lines if line and not line.endswith(f"{vmid}.log")})

    def remove(self, vmid: int) -> None:
        """Removes a guest, whatever state a test left it in."""
        for node in self.owner(vmid):
            self.run(node, "qm", "stop", str(vmid), "--skiplock", "1")
            self.run(node, "qm", "destroy", str(vmid), "--skiplock", "1", "--purge", "1")
        assert self.owner(vmid) == []

    def package(self, node: str) -> str:
        """Copies the installed package's .deb to the shared folder and returns its path inside the node."""
        deb = find_deb(os.environ.get("KVORUM_LAB_DEB", "auto"))
        assert deb is not None
        shutil.copyfile(deb, self.lab.places.shared / deb.name)
        return f"/mnt/shared/{deb.name}"

    @contextlib.contextmanager
    def following(self, node: str, *argv: str) -> Iterator[RunningCommand]:
        """Starts a command whose output the test can read while it runs."""
        process = self.lab.popen(
            node, argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        try:
            yield RunningCommand(process)
        finally:
            process.terminate()
            process.wait(20)
            assert process.stdout is not None
            process.stdout.close()


@dataclass
class RunningCommand:
    """A running command. If it hangs, the test's own timeout ends it."""

    process: subprocess.Popen[bytes]
    text: str = ""

    def until(self, word: str) -> None:
        """Reads until a line contains ``word``. Fails if the command ends first."""
        for line in self._lines():
            if word in line:
                return
        raise AssertionError(f"'{word}' was not printed:\n{self.text}")

    def end(self) -> int:
        """Reads the remaining output and returns the exit status."""
        for _ in self._lines():
            pass
        return self.process.wait(30)

    def _lines(self) -> Iterator[str]:
        assert self.process.stdout is not None
        for raw in self.process.stdout:
            line = raw.decode(errors="replace")
            self.text += line
            yield line


def roots_of(plan: Plan) -> dict[str, Path]:
    """Returns the root file systems for a test lab: KVORUM_LAB_ROOT if set, otherwise the cached ones."""
    if root := os.environ.get("KVORUM_LAB_ROOT"):
        return {"node": Path(root), "plain": Path(root)}
    return cached_roots(plan, find_deb(os.environ.get("KVORUM_LAB_DEB", "auto")))


def address(lab: Lab, node: str, network: int) -> str:
    """Returns a node's address on one of the lab's networks."""
    return f"198.18.1{network}.{node.removeprefix('n')}"


def form(lab: Lab) -> Cluster:
    """Form a cluster of three nodes with the manual's commands: create, then join by fingerprint.

    Afterwards, the joined nodes switch their web pages to the cluster's certificates (``pvecm takecert``).
    """
    cluster = Cluster(lab)
    cluster.run_ok("n1", "pvecm", "create", "walk", *_links(lab, "n1"))
    for node in NODES[1:]:
        join(cluster, node, address(lab, "n1", 0))
    options = ("--path", "/mnt/shared", "--shared", "1", "--content", "images")
    cluster.run_ok("n1", "pvesm", "add", "dir", SHARED, *options)
    cluster.settled()
    for node in NODES[1:]:
        cluster.run_ok("n1", "pvecm", "takecert", node)
    return cluster


def join(cluster: Cluster, node: str, peer: str) -> None:
    """Join a node to the cluster of ``peer``.

    A first attempt only prints the peer's fingerprint. The second attempt passes this fingerprint and joins.
    """
    lab = cluster.lab
    password, links = f"{lab.password}\n", _links(lab, node)
    first_try = cluster.run(node, "pvecm", "add", peer, *links, input=password)
    fingerprint = FINGERPRINT.search(first_try.stdout + first_try.stderr)
    if first_try.returncode == 0 or fingerprint is None:
        raise LabError(f"'{node}' did not print the fingerprint and refuse: {first_try}")
    output = cluster.run_ok(
        node, "pvecm", "add", peer, "--fingerprint", fingerprint[0], *links, input=password
    )
    assert f"successfully added node '{node}' to cluster." in output


def _links(lab: Lab, node: str) -> list[str]:
    return [word for n in (0, 1) for word in (f"--link{n}", address(lab, node, n))]


GuestFactory = Callable[..., int]
"""The type of the fixture ``guest``, which creates a guest for one test and returns its id."""


def overridden(*words: str) -> list[str]:
    """Returns a command's options without the pairs that a later one replaces, such as defaults."""
    replaced = {i for i, word in enumerate(words) if word.startswith("--") and word in words[i + 1 :]}
    return [word for i, word in enumerate(words) if not replaced & {i, i - 1}]
