"""Injects a fault at one step of a cluster change on real nodes, then checks all nodes.

The change must be fully applied or fully reverted on every node, and a retry must work. ``change_cases.py``
lists the cases; ``held.py`` pauses the daemon.
"""

from __future__ import annotations

import json
import subprocess
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field

from change_cases import Case
from held import arm, held, hold_daemons
from lab_cluster import FINGERPRINT, Cluster, address

from kvorum.devtools.lab import LabError

CONSISTENT_S = 120.0
"""The time limit for the nodes to become consistent after the fault has ended."""
COMMAND_S = 240.0
SHORT_PARTITION_S = 3.0
"""The duration of a short partition. Corosync notices it, but a running command survives it."""
SECOND_ADDRESS_UNIT = """[Unit]
Description=Another address of this machine
Before=corosync.service
[Service]
Type=oneshot
ExecStart=/usr/sbin/ip address replace {0}/25 dev eth0
[Install]
WantedBy=multi-user.target
"""
IS_WRITABLE = "date 2>/dev/null > /etc/pve/walked-$(hostname) && rm /etc/pve/walked-$(hostname)"
"""A shell command that succeeds if /etc/pve is writable."""

READ_STATE = """
import json, os, re, subprocess
JOURNALS = ("/var/lib/kvorum/cluster-change.json", "/etc/pve/link-change.json")
def text(path):
    try:
        return open(path).read()
    except OSError:
        return None
store, disk = text("/etc/pve/corosync.conf"), text("/etc/corosync/corosync.conf")
try:
    members = json.load(open("/etc/pve/.members"))
except (OSError, ValueError):
    members = {}
running = subprocess.run(["corosync-cmapctl", "-g", "totem.config_version"], capture_output=True, text=True)
nodes = dict(re.findall(r"name: (\\S+).*?quorum_votes: (\\d+)", store or "", flags=re.S))
addresses = dict(re.findall(r"name: (\\S+)[^}]*?ring0_addr: (\\S+)", store or ""))
active = lambda unit: subprocess.run(["systemctl", "is-active", "-q", unit]).returncode == 0
cluster = members.get("cluster", {})
print(json.dumps({
    "votes": nodes if store is not None else None,
    "addresses": addresses,
    "version": re.findall(r"config_version: (\\d+)", store or ""),
    "on disk": store == disk,
    "runs": re.findall(r"= (\\d+)", running.stdout),
    "corosync": active("corosync"),
    "key": os.path.exists("/etc/corosync/authkey"),
    "mark": (text("/etc/pve/mark") or "").strip(),
    "certificate": os.path.exists(f"/etc/pve/nodes/{os.uname().nodename}/pve-ssl.pem"),
    "online": sorted(n for n, node in members.get("nodelist", {}).items() if node["online"]),
    "quorate": cluster.get("quorate", 1 if members else 0),
    "unfinished": any(map(os.path.exists, JOURNALS)),
    "daemons": active("pve-cluster") and active("pvedaemon") and active("pveproxy"),
}))
"""


@dataclass
class Walk:
    """Runs fault cases on a lab of three nodes. ``members`` lists the nodes in n1's cluster."""

    cluster: Cluster
    members: list[str] = field(default_factory=list)
    _join_count: int = 0

    def __post_init__(self) -> None:
        hold_daemons(self.cluster, ("n1", "n2", "n3"))
        unit = "/etc/systemd/system/second-address.service"
        self.cluster.run_ok(
            "n2", "sh", "-c", f"cat > {unit}", input=SECOND_ADDRESS_UNIT.format(self._addresses[1])
        )
        self.cluster.run_ok("n2", "systemctl", "enable", "--now", "second-address")

    @property
    def _addresses(self) -> tuple[str, str]:
        """Returns the two addresses that n2 can use on link 0."""
        first = address(self.cluster.lab, "n2", 0)
        return first, f"{first}2"

    # One case

    def run_case(self, case: Case) -> str:
        """Injects the fault, checks all nodes and retries if needed. Returns the first attempt's output."""
        self.prepare(case.change)
        actor, other = self.roles(case.change)
        before = self._votes_and_addresses(self.read_state(actor))
        command = self.command(case.change, actor, other)
        target = actor if case.at == "T" else other
        with ThreadPoolExecutor(1) as pool:
            arm(self.cluster, target, case.point)
            future = pool.submit(self._run, actor, command)
            with held(self.cluster, target):
                self._inject_fault(case, actor, other)
            if case.late:
                _wait_for_command(future)
            elif case.fault == "partition":
                time.sleep(SHORT_PARTITION_S)  # the duration of the fault
            self._end_fault(case, actor, other)
            status, output = _wait_for_command(future)
        if case.fault == "cut T":
            status = None  # the status came from the power cut, not from the command
        applied = self.wait_until_consistent(case, actor, before)
        if status == 0:
            assert applied, f"{case}: the command succeeded, but the change is not applied: {output}"
        elif status is not None:
            assert output.strip(), f"{case}: the command failed without a message"
            if "all changes were reverted" in output:
                assert not applied, f"{case}: the change is applied, but was reported as reverted: {output}"
        if not applied:
            retry_status, retry_output = self._run(actor, self.command(case.change, actor, other))
            assert retry_status == 0, f"{case}: the second try failed: {retry_output}\nthe first: {output}"
            assert self.wait_until_consistent(case, actor, before), f"{case}: the second try did nothing"
        self._update_members(case.change, actor)
        return output

    def roles(self, change: str) -> tuple[str, str]:
        """Returns the node that makes the change and the other node involved."""
        match change:
            case "create":
                return ("n3" if self.members else "n1"), ""
            case "join one" | "leave two":
                return "n2", "n1"
            case "join" | "leave":
                return "n3", "n1"
            case _:
                return "n1", "n2"

    def command(self, change: str, actor: str, other: str) -> list[str]:
        """Returns the command to run on ``actor``. Joins alternate between a token and a password."""
        lab = self.cluster.lab
        links = [word for n in (0, 1) for word in (f"--link{n}", address(lab, actor, n))]
        match change.split()[0]:
            case "create":
                return ["pvecm", "create", "walk", *links]
            case "join":
                self._join_count += 1
                peer = address(lab, other, 0)
                if self._join_count % 2 == 0:
                    secret = json.loads(
                        self.cluster.run_ok(other, "pvecm", "token", "--output-format", "json")
                    )
                    return ["pvecm", "add", peer, "--token", secret["token"], *links]
                output = self.cluster.run_ok(
                    actor, "pvesh", "get", "/kvorum/cluster/fingerprint", "--hostname", peer
                )
                match = FINGERPRINT.search(output)
                assert match is not None, output
                argv = ["pvecm", "add", peer, "--fingerprint", match[0], *links]
                return ["sh", "-c", f'echo "{lab.password}" | "$@"', "sh", *argv]
            case "leave":
                return ["pvecm", "leave"]
            case "votes":
                return ["pvecm", "votes", actor, str(self._toggled_votes(actor))]
            case "edit":
                from lab_votes import edit

                return list(edit(actor, self._toggled_votes(actor)))
            case "delnode":
                return ["pvecm", "delnode", "n3"]
            case "address":
                first, second = self._addresses
                current = self.read_state(actor)["addresses"]["n2"]  # type: ignore[index]
                return ["pvecm", "link", "set", "n2", "--link0", second if current == first else first]
        raise AssertionError(change)

    def _toggled_votes(self, node: str) -> int:
        return 3 - int(self.read_state(node)["votes"][node])

    def _run(self, node: str, argv: list[str]) -> tuple[int | None, str]:
        """Runs a command and returns its status and output. The status is ``None`` after a power cut."""
        try:
            result = self.cluster.run(node, *argv, timeout_s=COMMAND_S)
        except LabError as error:
            return None, str(error)
        return result.returncode, result.stdout + result.stderr

    def _inject_fault(self, case: Case, actor: str, other: str) -> None:
        match case.fault:
            case "cut T":
                self.cluster.lab.cut(actor)
            case "cut P":
                self.cluster.lab.cut(other)
            case "partition":
                self.cluster.lab.partition(f"{actor}|{other}")

    def _end_fault(self, case: Case, actor: str, other: str) -> None:
        match case.fault:
            case "cut T":
                self.cluster.lab.power(actor)
            case "cut P":
                self.cluster.lab.power(other)
            case "partition":
                self.cluster.lab.heal()

    # Checks

    def read_state(self, node: str) -> dict[str, object]:
        """Returns a node's state according to its files and its Corosync."""
        state: dict[str, object] = json.loads(self.cluster.run_ok(node, "python3", "-c", READ_STATE))
        return state

    def wait_until_consistent(self, case: Case, actor: str, before: object) -> bool:
        """Waits until the change is fully applied or reverted on every node. Returns True if applied."""
        nodes = ["n1", "n2"] if case.change == "delnode" else ["n1", "n2", "n3"]
        deadline = time.monotonic() + CONSISTENT_S
        while True:
            states = {node: self.read_state(node) for node in nodes}
            for applied in (True, False):
                if all(self._matches(case, node, actor, states[node], before, applied) for node in nodes):
                    for node in nodes:
                        self.cluster.until(node, IS_WRITABLE, 10)
                    return applied
            report = "\n".join(f"{node}: {state}" for node, state in states.items())
            assert time.monotonic() < deadline, (
                f"{case}: neither applied nor reverted after {CONSISTENT_S:g} s:\n{report}"
            )

    def _expected_members(self, case: Case, node: str, actor: str, applied: bool) -> set[str]:
        """Returns the members that a node should list, or an empty set if it should be standalone."""
        members, kind = set(self.members), case.change.split()[0]
        if node == actor:
            match kind, applied:
                case "create", _:
                    return {actor} if applied else set()
                case ("join", False) | ("leave", True):
                    return set()
        elif node not in members:
            return set()
        if kind == "join" and applied:
            members |= {actor}
        elif applied and kind in ("leave", "delnode"):
            members -= {actor} if kind == "leave" else {"n3"}
        return members

    def _votes_and_addresses(self, state: dict[str, object]) -> object:
        """Returns the votes and addresses from a node's state."""
        return state["votes"], state["addresses"]

    def _matches(
        self, case: Case, node: str, actor: str, state: dict[str, object], before: object, applied: bool
    ) -> bool:
        """Returns whether a node's state shows the change as applied (if ``applied``) or as reverted."""
        kind, members = case.change.split()[0], self._expected_members(case, node, actor, applied)
        if state["unfinished"] or not (state["daemons"] and state["certificate"] and state["quorate"]):
            return False
        if not members:
            expected_mark = "" if kind == "leave" and node == actor else node
            return (
                not (state["votes"] or state["corosync"] or state["key"]) and state["mark"] == expected_mark
            )
        return (
            set(state["votes"] or ()) == members  # type: ignore[call-overload]
            and state["on disk"] is True
            and state["runs"] == state["version"]
            and set(state["online"]) == members - ({"n3"} if kind == "delnode" else set())  # type: ignore[call-overload]
            and not (kind == "join" and node == actor == state["mark"])
            and (
                kind not in ("votes", "edit", "address")
                or (self._votes_and_addresses(state) == before) != applied
            )
        )

    # From one case to the next

    def prepare(self, change: str) -> None:
        """Sets up the cluster that the change starts from."""
        needed = {
            "create": self.members if not self.members else ["n1", "n2"],
            "join one": ["n1"],
            "join": ["n1", "n2"],
            "votes": ["n1", "n2"],
            "edit": ["n1", "n2"],
            "address two": ["n1", "n2"],
            "leave two": ["n1", "n2"],
        }.get(change, ["n1", "n2", "n3"])
        for node in [node for node in reversed(self.members) if node not in needed]:
            self.cluster.run_ok(node, "pvecm", "leave", timeout_s=COMMAND_S)
            self.members.remove(node)
        for node in [node for node in needed if node not in self.members]:
            kind = "join" if self.members else "create"
            self.cluster.run_ok(node, *self.command(kind, node, "n1"), timeout_s=COMMAND_S)
            self.members.append(node)
        for node in ("n1", "n2", "n3"):
            self.cluster.until(node, f"! test -e /var/lib/kvorum/cluster-change.json && {IS_WRITABLE}", 60)
            if node not in self.members:
                self.cluster.run_ok(node, "sh", "-c", f"echo {node} > /etc/pve/mark")
        if self.members:
            self.cluster.settled(self.members)
        if change == "delnode":
            self.cluster.lab.cut("n3")
            self.cluster.settled(["n1", "n2"])

    def _update_members(self, change: str, actor: str) -> None:
        match change.split()[0]:
            case "create" if self.members:
                self.cluster.run_ok(actor, "pvecm", "leave", timeout_s=COMMAND_S)
            case "create" | "join":
                self.members.append(actor)
            case "leave":
                self.members.remove(actor)
            case "delnode":
                self.members.remove("n3")
                self.cluster.lab.power("n3")
                self.cluster.until("n3", "test -s /var/lib/pve-cluster/removed-from-cluster", 90)
                self.cluster.run_ok("n3", "pvecm", "leave", timeout_s=COMMAND_S)


def _wait_for_command(future: Future[tuple[int | None, str]]) -> tuple[int | None, str]:
    try:
        return future.result(COMMAND_S + 30)
    except (subprocess.SubprocessError, TimeoutError) as error:
        raise AssertionError(f"the command did not end: {error}") from None
