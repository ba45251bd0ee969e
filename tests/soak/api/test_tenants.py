"""Tests that a helpdesk, an auditor and two tenants can each do their typical work, and nothing else."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import pytest
from soak.api.test_access import Caller, log_in, with_ticket

if TYPE_CHECKING:
    from lab_cluster import Cluster

pytestmark = pytest.mark.timeout(300)  # this test may have to form the cluster first
PASSWORD = "correct horse"
HELPDESK, AUDITOR, ANNA, BEN = "helpdesk@pve", "auditor@pve", "anna@pve", "ben@pve"
OWNER = "owner"
TASK_S = 60.0
VM = "/nodes/{node}/qemu/{vmid}"
DISK = "shared:1,format=qcow2"

DAY: tuple[tuple[str, str, dict[str, str], set[str]], ...] = (
    # verb, path, parameters, allowed callers
    (
        "POST",
        "/nodes/{node}/qemu",
        {"vmid": "{vmid}", "pool": "{pool}", "memory": "32", "scsi0": DISK},
        {OWNER},
    ),
    ("POST", f"{VM}/status/start", {}, {OWNER, HELPDESK}),
    ("GET", f"{VM}/status/current", {}, {OWNER, HELPDESK, AUDITOR}),
    ("GET", f"{VM}/config", {}, {OWNER, HELPDESK, AUDITOR}),
    ("GET", f"{VM}/rrddata?timeframe=hour", {}, {OWNER, HELPDESK, AUDITOR}),
    ("POST", f"{VM}/vncproxy", {}, {OWNER, HELPDESK}),
    ("PUT", f"{VM}/config", {"ide2": "none,media=cdrom"}, {OWNER, HELPDESK}),
    ("PUT", f"{VM}/config", {"description": "web"}, {OWNER}),
    ("POST", f"{VM}/snapshot", {"snapname": "before"}, {OWNER}),
    ("GET", f"{VM}/snapshot", {}, {OWNER, HELPDESK, AUDITOR}),
    ("POST", "/nodes/{node}/vzdump", {"vmid": "{vmid}", "storage": "local"}, {OWNER}),
    ("GET", "/nodes/{node}/tasks/{task}/log", {}, {OWNER, AUDITOR}),
    ("GET", "/nodes/{node}/storage/local/content?content=backup&vmid={vmid}", {}, {OWNER, AUDITOR}),
    ("POST", f"{VM}/status/stop", {}, {OWNER, HELPDESK}),
    ("POST", "/nodes/{node}/qemu", {"vmid": "{vmid}", "archive": "{backup}", "force": "1"}, {OWNER}),
    ("POST", f"{VM}/clone", {"newid": "{copy}", "pool": "{pool}", "full": "1"}, {OWNER}),
    ("DELETE", "/nodes/{node}/qemu/{copy}", {}, {OWNER}),
    ("POST", f"{VM}/status/start", {}, {OWNER, HELPDESK}),
    ("POST", f"{VM}/migrate", {"target": "n3", "online": "1"}, {OWNER}),
    ("POST", "/nodes/n3/qemu/{vmid}/status/stop", {}, {OWNER, HELPDESK}),
    ("DELETE", "/nodes/n3/qemu/{vmid}", {}, {OWNER}),
)
"""The API calls of a tenant's typical day, each with the accounts that may make it.

Before the tenant makes a call, the accounts that are not listed try it and must be refused.
"""
ADMIN_ONLY: tuple[tuple[str, str, dict[str, str]], ...] = (
    ("POST", "/access/users", {"userid": "eve@pve"}),
    ("PUT", "/access/acl", {"path": "/", "users": BEN, "roles": "PVEAuditor"}),
    ("PUT", "/cluster/options", {"description": "mine"}),
    ("POST", "/storage", {"storage": "all", "type": "dir", "path": "/"}),
    ("DELETE", "/storage/local", {}),
    ("POST", "/nodes/n1/network", {"iface": "vmbr9", "type": "bridge"}),
    ("GET", "/nodes/n1/journal", {}),
    ("POST", "/nodes/n1/termproxy", {}),
)
"""Calls that only administrators may make."""


@dataclass
class Day:
    """Runs ``DAY`` for one tenant, and tries each call with the other accounts too."""

    callers: dict[str, Caller]
    owner: str
    node: str
    names: dict[str, str]
    violations: list[str] = field(default_factory=list)

    def work(self) -> list[str]:
        """Makes all calls, and returns the results that differ from the table."""
        for verb, path, form, permitted in DAY:
            url, parameters = path.format(**self.names), {k: v.format(**self.names) for k, v in form.items()}
            for user in sorted(self.callers.keys() - {self.owner} - permitted):
                self.expect(user, verb, url, parameters, allowed=False)
            if not self.call_as_owner(verb, url, parameters):
                break
            for user in sorted(
                permitted - {OWNER}
            ):  # the other allowed accounts repeat the call, to no effect
                self.expect(user, verb, url, parameters, allowed=True)
        return self.violations

    def expect(self, user: str, verb: str, path: str, form: dict[str, str], *, allowed: bool) -> None:
        status, reason, data = self.callers[user].send(self.node, verb, path, form or None)
        empty_list = status == 200 and data == []  # a list omits what the caller may not see
        if status in (401, 403) if allowed else not (status == 403 or empty_list):
            self.violations.append(f"{user}: {verb} {path} {form}: {status} {reason}")
        if isinstance(data, str) and data.startswith("UPID:"):
            self.wait_for_task(self.callers[user], data)  # wait, so that this task can't block the owner's

    def call_as_owner(self, verb: str, path: str, form: dict[str, str]) -> bool:
        """Makes the call as the owner and waits for its task. Returns whether it succeeded."""
        owner = self.callers[self.owner]
        status, reason, data = owner.send(self.node, verb, path, form or None)
        outcome = str(reason)
        if status == 200 and isinstance(data, str) and data.startswith("UPID:"):
            self.names["task"] = data
            outcome = self.wait_for_task(owner, data)
        if status != 200 or outcome not in ("OK", ""):
            self.violations.append(f"{self.owner}: {verb} {path} {form}: {status} {outcome}")
            return False
        if "content=backup" in path and isinstance(data, list):
            self.names["backup"] = data[0]["volid"]
        return True

    def wait_for_task(self, owner: Caller, upid: str) -> str:
        """Waits for a task and returns its exit status."""
        deadline, node = time.monotonic() + TASK_S, upid.split(":")[1]
        while time.monotonic() < deadline:
            state = owner.send(self.node, "GET", f"/nodes/{node}/tasks/{upid}/status")[2]
            if isinstance(state, dict) and state["status"] == "stopped":
                return str(state["exitstatus"])
            time.sleep(0.05)
        return f"did not end within {TASK_S:.0f} s"


@pytest.fixture
def accounts(cluster: Cluster) -> Iterator[dict[str, Caller]]:
    """The four accounts, logged in. Each tenant has a pool, and space on the storages."""
    pveum = [
        *(("user", "add", user, "--password", PASSWORD) for user in (HELPDESK, AUDITOR, ANNA, BEN)),
        ("acl", "modify", "/vms", "--users", HELPDESK, "--roles", "PVEVMUser"),
        ("acl", "modify", "/", "--users", AUDITOR, "--roles", "PVEAuditor"),
        ("acl", "modify", "/storage/local", "--users", f"{ANNA},{BEN}", "--roles", "PVEDatastoreUser"),
        ("acl", "modify", "/storage/shared", "--users", f"{ANNA},{BEN}", "--roles", "PVEDatastoreUser"),
    ]
    for user in (ANNA, BEN):
        pool = user.partition("@")[0]
        pveum += [
            ("pool", "add", pool),
            ("acl", "modify", f"/pool/{pool}", "--users", user, "--roles", "PVEVMAdmin"),
        ]
    script = "\n".join(" ".join(["pveum", *(f"'{word}'" for word in words)]) for words in pveum)
    cluster.run_ok("n1", "sh", "-ec", script)
    yield {
        user: with_ticket(cluster, log_in(cluster, "n1", username=user))
        for user in (HELPDESK, AUDITOR, ANNA, BEN)
    }
    for vmid in (8901, 8902, 8911, 8912):
        cluster.remove(vmid)
    for user in (HELPDESK, AUDITOR, ANNA, BEN):
        cluster.run("n1", "pveum", "user", "delete", user)
    for pool in ("anna", "ben"):
        cluster.run("n1", "pveum", "pool", "delete", pool)
    for node in ("n1", "n2"):
        cluster.run(node, "sh", "-c", "rm -f /var/lib/vz/dump/vzdump-qemu-89*")


def test_each_account_does_its_days_work_and_nothing_else(
    cluster: Cluster, accounts: dict[str, Caller]
) -> None:
    days = [
        Day(
            accounts,
            user,
            node,
            {"node": node, "vmid": f"890{n}", "copy": f"891{n}", "pool": user.partition("@")[0]},
        )
        for n, (user, node) in enumerate(((ANNA, "n1"), (BEN, "n2")), 1)
    ]
    with ThreadPoolExecutor(len(days)) as pool:
        violations = [line for lines in pool.map(Day.work, days) for line in lines]
    for verb, path, form in ADMIN_ONLY:
        for user, caller in accounts.items():
            status, reason, _ = caller.send("n1", verb, path, form or None)
            if status != 403:
                violations.append(f"{user}: {verb} {path}: {status} {reason}")
    assert violations == [], json.dumps(violations, indent=1)
