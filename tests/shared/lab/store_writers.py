"""Controls the writer processes of the fault tests from the host, and reads the contents of each store."""

from __future__ import annotations

import itertools
import json
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

from lab_cluster import NODES, Cluster
from store_judge import Contents

from kvorum.core.errors import KvorumError

PYTHON = "/usr/lib/kvorum/bin/python"
WRITERS = (("w1", "n1", "fuse"), ("w2", "n2", "socket"), ("w3", "n3", "fuse"), ("w4", "n1", "socket"))
"""The name, node and access method of each writer."""
SOURCE = Path(__file__).with_name("store_writer.py").read_text()
_END_S = 60.0

_READ_CONTENTS = """
import hashlib, json, os, sqlite3, sys
shown, texts = {}, {}
for folder, _, names in os.walk("/etc/pve/chaos"):
    for name in names:
        path = os.path.join(folder, name)
        data = open(path, "rb").read()
        path = path.removeprefix("/etc/pve/")
        shown[path] = hashlib.sha256(data).hexdigest()
        if not path.startswith("chaos/own/"):
            texts[path] = data.decode()
database = sqlite3.connect("file:/var/lib/pve-cluster/config.db?mode=ro", uri=True)
rows = database.execute("SELECT path, data, version FROM file")
stored = {path: (hashlib.sha256(data).hexdigest(), version) for path, data, version in rows}
json.dump({"shown": shown, "stored": stored, "texts": texts}, sys.stdout)
"""

_WRITABLE = """
import asyncio, sys
from pathlib import Path
from kvorum.core.errors import KvorumError
from kvorum.store import StoreClient
async def write():
    async with StoreClient(Path("/run/kvorum/store.sock")) as store, asyncio.timeout(float(sys.argv[2])):
        while True:
            async for now in store.watch_membership():
                if now.quorate and all(member.online for member in now.members):
                    break
            try:
                return await store.write("chaos/writable-" + sys.argv[1], sys.argv[1])
            except KvorumError as error:
                print(error, file=sys.stderr)
asyncio.run(write())
"""


@dataclass(frozen=True)
class _WriterProcess:
    process: subprocess.Popen[bytes]
    thread: threading.Thread
    errors: Path


class Writers:
    """Four writer processes in the nodes. Their reports are collected on the host, safe from power cuts."""

    def __init__(self, cluster: Cluster, seed: int, log: Path) -> None:
        self._lab = cluster.lab
        self._seed = seed
        self._log = log
        self._instances = itertools.count(1)
        self._running: dict[str, _WriterProcess] = {}
        self._lock = threading.Lock()
        self.lines: list[str] = []
        self.died: list[str] = []
        """A message for each writer that exited unexpectedly or did not exit on request."""

    def start(self, node: str) -> None:
        """Starts or restarts the writers of a node."""
        for name, writer_node, access in WRITERS:
            if writer_node == node:
                self._end(name, cut=True)
                instance = f"{name}-{next(self._instances)}"
                argv = [PYTHON, "-c", SOURCE, instance, access, f"{self._seed}-{instance}"]
                errors = self._log.parent / f"{instance}.errors"
                with errors.open("wb") as file:
                    process = self._lab.popen(
                        node, argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=file
                    )
                thread = threading.Thread(target=self._follow, args=(process,))
                thread.start()
                self._running[name] = _WriterProcess(process, thread, errors)

    def end(self) -> None:
        """Lets each writer finish its operation, and collects its last reports."""
        for _, node, _ in WRITERS:
            assert self._lab.states()[node] == "running", node
        for name in list(self._running):
            self._end(name, cut=False)

    def kill(self) -> None:
        """Kills all writers."""
        for writer in self._running.values():
            writer.process.kill()
        for name in list(self._running):
            self._end(name, cut=True)

    def _end(self, name: str, *, cut: bool) -> None:
        writer = self._running.pop(name, None)
        if writer is None:
            return
        process = writer.process
        assert process.stdin is not None and process.stdout is not None
        exited_early = process.poll() is not None
        process.stdin.close()
        try:
            process.wait(_END_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait(_END_S)
            self.died.append(f"{name} did not end within {_END_S:g} s of being asked")
        writer.thread.join(_END_S)
        process.stdout.close()
        if not cut and (exited_early or process.returncode):
            stderr = writer.errors.read_text(errors="replace")[-2000:]
            self.died.append(f"{name} ended by itself with {process.returncode}: {stderr}")

    def _follow(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdout is not None
        with self._log.open("a") as log:
            for raw in process.stdout:
                line = raw.decode()
                if not line.endswith("\n"):
                    break  # truncated; possible only for a line longer than a pipe's atomic write
                with self._lock:
                    self.lines.append(line)
                log.write(line)


def wait_until_writable(cluster: Cluster, timeout_s: float) -> list[str]:
    """Waits until each node accepts a write with all nodes online. Returns a message for each failure."""
    findings = []
    for node in NODES:
        argv = [PYTHON, "-c", _WRITABLE, node, str(timeout_s)]
        try:
            cluster.run_ok(node, *argv, timeout_s=timeout_s + 60)
        except KvorumError as error:
            findings.append(f"{node} is not writable after everything was healed: {error}")
    return findings


def read_contents(cluster: Cluster, node: str) -> Contents:
    """Returns a node's contents."""
    contents = json.loads(cluster.run_ok(node, PYTHON, "-c", _READ_CONTENTS))
    stored = {path: (sha, version) for path, (sha, version) in contents["stored"].items()}
    return Contents(contents["shown"], stored, contents["texts"])
