"""Runs the crossing walk (``tests/shared/crossing_walk.py``) on lab nodes, with all kinds of faults.

KVORUM_WALK_SECONDS sets how long the walk begins new rounds, and KVORUM_WALK_SEED sets its seed. With
KVORUM_SOAK, a walk takes 20 minutes and has a random seed and an incident after each round.
KVORUM_WALK_FAULTS and KVORUM_WALK_INCIDENTS name the kinds of faults and incidents, with commas between.
Only two nodes with a QDevice adopt.
KVORUM_SOAK also adds the synchronous guest, two containers, and frozen nodes.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import math
import os
import random
import re
import subprocess
import time
import urllib.parse
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import aiohttp
import lab_http
import pytest
from crossing_plan import CONTAINERS, FAULTS, GUESTS, INCIDENTS, SYNCHRONOUS
from crossing_site import Site, files, volumes_in
from crossing_walk import Walk
from depth import SOAK
from lab_cluster import SHARED, address
from lab_tools.quorum_device import add_quorum_device

from kvorum.core.errors import KvorumError, Unreachable
from kvorum.devtools.lab import Lab, LabError
from kvorum.devtools.lab.demo import SHARED_MOUNT, DemoCluster
from kvorum.devtools.lab.plan import Plan
from kvorum.ha.fencing.timing import Timing
from kvorum.server.peers import form_fields

SECONDS = float(os.environ.get("KVORUM_WALK_SECONDS") or (1200 if SOAK else 180))
SEED = int(os.environ.get("KVORUM_WALK_SEED") or (random.randrange(10**6) if SOAK else 132))
"""The default seed has five kinds of faults in its first five rounds."""
WANTED = os.environ.get("KVORUM_WALK_INCIDENTS", ",".join(INCIDENTS) if SOAK else "").split(",")
WANTED_FAULTS = os.environ.get("KVORUM_WALK_FAULTS", ",".join(FAULTS)).split(",")
LOCAL_MIB = (768 if SOAK else 512) * math.ceil(SECONDS / 1200)
"""Each failover leaves a last state, and the walk removes them only at its end."""
_BALLAST = "var/lib/vz/ballast"
_LOGIN_S = 1800.0

pytestmark = pytest.mark.timeout(SECONDS + 1800)


class LabSite(Site):
    """A lab's cluster. The walk calls its API over HTTPS, which costs less than starting commands."""

    guests = (*GUESTS, SYNCHRONOUS, *CONTAINERS) if SOAK else GUESTS
    faults = (FAULTS.keys() & WANTED_FAULTS) - (set() if SOAK else {"freeze"})
    daemons = ("pvedaemon", "pvedaemon", "pve-cluster", "pve-ha-lrm", "pve-ha-crm")
    shared_on_nodes, schedule = Path(SHARED_MOUNT), "*:*:0/20"
    poll_s, operation_s, failover_s = 1.0, 3.0, Timing().fenced + 4
    deadline_s = 360.0  # a failed job waits up to five minutes

    def __init__(self, lab: Lab, session: aiohttp.ClientSession) -> None:
        self._lab, self._session, self.shared = lab, session, lab.places.shared
        self.nodes = tuple(name for name in lab.states() if name.startswith("n"))
        self.quorum_device = "p1" if "p1" in lab.states() else ""
        self.incidents = {*INCIDENTS} & {*WANTED} - ({"adopt"} if not self.quorum_device else set())
        self.incidents -= {"system-disk"}  # a lab node has no system disk of its own
        self._headers: dict[str, str] = {}
        self._logged_in_at = -_LOGIN_S
        self._full: set[str] = set()

    async def call(self, node: str, verb: str, path: str, parameters: Mapping[str, object]) -> Any:
        if time.monotonic() > self._logged_in_at + _LOGIN_S:
            login = {"username": "root@pam", "password": self._lab.password}
            answer = await self._call_while_up(node, "POST", "/access/ticket", login)
            cookie = f"PVEAuthCookie={urllib.parse.quote(answer['ticket'], safe='')}"
            self._headers = {"Cookie": cookie, "CSRFPreventionToken": answer["CSRFPreventionToken"]}
            self._logged_in_at = time.monotonic()
        return await self._call_while_up(node, verb, path, parameters)

    async def _call_while_up(self, node: str, verb: str, path: str, parameters: Mapping[str, object]) -> Any:
        """A node without power closes no connection, so this looks at the node while it waits."""
        request = asyncio.create_task(self._request(node, verb, path, parameters))
        try:
            while not (await asyncio.wait([request], timeout=self.poll_s))[0]:
                if node not in self.up():
                    raise Unreachable(f"{node} is down")
            return request.result()
        finally:
            request.cancel()

    async def _request(self, node: str, verb: str, path: str, parameters: Mapping[str, object]) -> Any:
        url = f"https://{address(self._lab, node, 0)}:8006/api2/json{path}"
        fields = {"data" if verb in ("POST", "PUT") else "params": form_fields(parameters)}
        try:
            async with self._session.request(verb, url, headers=self._headers, **fields) as response:
                if response.status != 200:
                    raise KvorumError(f"{verb} {path}: {response.status} {await response.text()}".strip())
                return (await response.json())["data"]
        except (aiohttp.ClientError, OSError) as error:
            raise Unreachable(f"{verb} {path} on {node}: {error!r}") from None

    def up(self) -> list[str]:
        states = self._lab.states()
        return [node for node in self.nodes if states[node] == "running"]

    def resets(self) -> dict[str, int]:
        return {machine["name"]: machine["resets"] for machine in self._lab.status()["machines"]}

    def root(self, node: str) -> Path | None:
        try:
            return self._lab.root_of(node)
        except LabError:
            return None

    def monitors(self, node: str) -> list[Path]:
        return files(root / "run/qemu-server", "*.mon") if (root := self.root(node)) else []

    def local(self, node: str) -> Path:
        return self._lab.root_of(node) / "var/lib/vz"

    def volumes(self) -> list[tuple[str, str]]:
        return volumes_in({node: self.local(node) for node in self.up()}, self.shared)

    async def _run(self, node: str, *argv: str, check: bool = True) -> str:
        return (await asyncio.to_thread(self._lab.exec, node, argv, timeout_s=120, check=check)).stdout

    async def failovers(self, node: str) -> list[str]:
        return (await self._run(node, "grep", "-rls", "failovers", "/etc/pve/copies", check=False)).split()

    async def move(self, node: str, source: str, target: str) -> None:
        await self._run(node, "mv", f"/etc/pve/{source}", f"/etc/pve/{target}")

    def _journal(self, node: str, *options: str) -> str:
        argv = [*self._lab.journal_argv(node), "--output=short-precise", "--unit=pve*", *options]
        return subprocess.run(argv, capture_output=True, text=True, errors="replace", timeout=120).stdout

    def logs(self) -> str:
        return "\n".join(f"{node}:\n{self._journal(node, '--lines=150')}" for node in self.nodes)

    def crashes(self) -> list[str]:
        """Skips tracebacks within Python's library: 3.13 prints one if a daemon exits before a TLS peer."""
        pattern = re.compile(
            r"^.*\n.*Traceback \(most recent call last\):\n(?:.*\]:   .*\n)*.*", re.MULTILINE
        )
        tracebacks = (text for node in self.nodes for text in pattern.findall(self._journal(node)))
        return [text for text in tracebacks if "/kvorum/" in text][:5]

    async def cut(self, machine: str) -> None:
        await asyncio.to_thread(self._lab.cut, machine)

    async def partition(self, node: str) -> None:
        others = ",".join(name for name in self._lab.states() if name != node)
        await asyncio.to_thread(self._lab.partition, f"{node}|{others}")

    async def switch_off(self) -> None:
        for first, second in itertools.combinations(self._lab.states(), 2):
            self._lab.partition(f"{first}|{second}")

    async def switch_on(self, *, but: str) -> None:
        self._lab.heal()
        await self.partition(but)

    async def kill_daemon(self, node: str, daemon: str) -> None:
        await self._run(node, "systemctl", "kill", "--kill-whom=main", "--signal=KILL", daemon)

    async def kill_replica_server(self, node: str, job: str) -> None:
        path = f"/run/kvorum/replication/sessions/{job}/server.json"
        if record := await self._run(node, "cat", path, check=False):
            await self._run(node, "kill", "-KILL", str(json.loads(record)["pid"]), check=False)

    async def fail_writes(self, node: str, pid: int) -> None:
        """Runs as QEMU's own user, because a node may lack CAP_SYS_RESOURCE."""
        user = await self._run(node, "stat", "--format=--reuid=%u --regid=%g", f"/proc/{pid}")
        await self._run(
            node, "setpriv", *user.split(), "--clear-groups", "prlimit", f"--pid={pid}", "--fsize=1:"
        )

    async def freeze(self, node: str) -> None:
        await asyncio.to_thread(self._lab.freeze, node)
        await self.partition(node)  # after its watchdog's reset, a container is back before HA takes over

    async def fill(self, node: str) -> None:
        self._full.add(node)
        await self._run(
            node, "dd", "if=/dev/zero", f"of=/{_BALLAST}", "bs=1M", f"count={LOCAL_MIB}", check=False
        )

    async def shut_down(self, node: str, *, reboot: bool) -> None:
        with contextlib.suppress(LabError):  # the node may go down before the command has ended
            await self._run(node, "systemctl", "reboot" if reboot else "poweroff", check=False)

    async def power(self, machine: str) -> None:
        async with asyncio.timeout(self.deadline_s):
            while (state := self._lab.states()[machine]) != "running":
                if state in ("cut", "off", "frozen"):
                    remedy = self._lab.thaw if state == "frozen" else self._lab.power
                    with contextlib.suppress(LabError):  # a reboot or a reset may be faster
                        await asyncio.to_thread(remedy, machine)
                await asyncio.sleep(self.poll_s)

    async def recover(self) -> None:
        await asyncio.to_thread(self._lab.heal)
        await asyncio.gather(*map(self.power, self._lab.states()))
        while self._full:
            await self._run(self._full.pop(), "rm", f"/{_BALLAST}")


async def walk_on(lab: Lab) -> None:
    """Form a cluster with HA from the lab's machines, and walk on it."""
    stage = DemoCluster(lab)
    stage.form_cluster()
    stage.add_shared_storage()
    stage.run("n1", "pvesm", "set", SHARED, "--content", "images,rootdir,backup")
    if "p1" in lab.states():
        add_quorum_device(lab, stage.nodes)
    for node in stage.nodes:
        stage.run(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    async with lab_http.session(lab, timeout=aiohttp.ClientTimeout(total=120)) as session:
        await Walk(LabSite(lab, session), SEED).run(seconds=SECONDS)


async def test_three_nodes_survive_random_operations_and_faults(make_lab: Callable[[Plan], Lab]) -> None:
    await walk_on(make_lab(Plan(3, local_mib=LOCAL_MIB)))


async def test_two_nodes_with_a_qdevice_survive_them_too(make_lab: Callable[[Plan], Lab]) -> None:
    await walk_on(make_lab(Plan(2, plain=1, local_mib=LOCAL_MIB)))
