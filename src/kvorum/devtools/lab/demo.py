"""``kvorum lab demo``: migrates a guest through all nodes of the running lab and checks that nothing is lost.

The demonstration uses only public interfaces. It runs Kvorum's commands on the nodes, and watches the guest
from outside.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shlex
import shutil
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from typing import IO

from kvorum.core.errors import KvorumError
from kvorum.devtools.lab import plan, templates
from kvorum.devtools.lab.client import Lab, LabError
from kvorum.devtools.lab.demo_figures import Chunk, Leg, audit, counts, downtime_ms, longest_gap_s, round_trip
from kvorum.devtools.lab.demo_watch import ECHO_INTERVAL_S, EchoWatch, PageWatch, SerialWatch, in_order
from kvorum.devtools.lab.guest.packages import FetchFailed
from kvorum.devtools.lab.guest.ring import address_of
from kvorum.devtools.lab.image import ImageFailed, build

CLUSTER_NAME = "lab"
STORAGE = "shared"
SHARED_MOUNT = "/mnt/shared"
IMAGE_NAME = "kvorum-demo.qcow2"
COMMAND_TIMEOUT_S = 180.0
BOOT_TIMEOUT_S = 120.0
WATCH_MARGIN_S = 1.0
"""The guest is watched for this many seconds before and after each migration."""


@dataclass(frozen=True, slots=True)
class Report:
    """The result of the demonstration."""

    legs: tuple[Leg, ...]
    counted: int
    counts_lost: int
    counts_repeated: int
    echoes_sent: int
    echoes_back: int
    http_in_order: bool
    disks_in_order: bool

    @property
    def succeeded(self) -> bool:
        """Whether all migrations succeeded and the guest passed its checks. Lost echoes don't count."""
        return (
            bool(self.legs)
            and all(leg.succeeded for leg in self.legs)
            and not self.counts_lost
            and not self.counts_repeated
            and self.http_in_order
            and self.disks_in_order
        )


class DemoCluster:
    """Prepares a cluster in the lab and runs commands in its nodes."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.nodes = [
            name for name, state in lab.states().items() if state == "running" and not name.startswith("p")
        ]
        if len(self.nodes) < 2:
            raise LabError("the demo needs at least two running nodes: kvorum lab up --nodes 3")

    def run(self, node: str, *argv: str, input: str | None = None) -> str:
        """Run a command in a node and return its output. Raises ``LabError`` when it fails."""
        result = self.lab.exec(node, argv, timeout_s=COMMAND_TIMEOUT_S, check=True, input=input)
        return result.stdout

    def api_get(self, node: str, path: str) -> object:
        """Returns the result of ``pvesh get PATH`` on a node."""
        answer: object = json.loads(self.run(node, "pvesh", "get", path, "--output-format", "json"))
        return answer

    def form_cluster(self) -> None:
        """Join the nodes into a cluster with ``pvecm``, as a user would. Existing members are skipped."""
        first, *others = self.nodes
        if not self._is_clustered(first):
            self.run(first, "pvecm", "create", CLUSTER_NAME, *self._links(first))
        for node in others:
            if self._is_clustered(node):
                continue
            join_info = self.api_get(first, "/cluster/config/join")
            assert isinstance(join_info, dict)
            peer = next(n for n in join_info["nodelist"] if n["name"] == first)
            address = self._address(first, plan.LINKS[0])
            fingerprint = ("--fingerprint", str(peer["pve_fp"]))
            command = ("pvecm", "add", address, *fingerprint, *self._links(node))
            self.run(node, *command, input=self.lab.password + "\n")

    def _is_clustered(self, node: str) -> bool:
        rows = self.api_get(node, "/cluster/status")
        return isinstance(rows, list) and any(row.get("type") == "cluster" for row in rows)

    def _address(self, node: str, network: int) -> str:
        return plan.address(network, int(re.sub(r"\D", "", node)))

    def _links(self, node: str) -> list[str]:
        return [word for link in plan.LINKS for word in (f"--link{link}", self._address(node, link))]

    def add_shared_storage(self) -> None:
        """Add /mnt/shared as a storage of the cluster, unless it is one already."""
        rows = self.api_get(self.nodes[0], "/storage")
        if not (isinstance(rows, list) and any(row.get("storage") == STORAGE for row in rows)):
            options = ("--path", SHARED_MOUNT, "--shared", "1", "--content", "images")
            self.run(self.nodes[0], "pvesm", "add", "dir", STORAGE, *options)

    def add_templates(self, node: str) -> None:
        """Put templates for containers on a node's storage ``local``, because the lab can't download any."""
        try:
            archives = (templates.busybox(), templates.debian())
        except FetchFailed as error:
            raise KvorumError(f"can't build the templates for containers: {error}") from error
        for archive in archives:
            shutil.copyfile(archive, self.lab.places.shared / archive.name)
            self.run(node, "mv", f"{SHARED_MOUNT}/{archive.name}", "/var/lib/vz/template/cache/")

    def add_guest_route(self) -> None:
        """Give the lab's switch a route to the guest network, 198.19.0.0/16."""
        route = ["ip", "route", "replace", "198.19.0.0/16", "dev", f"sw{plan.GUEST_NETWORK}"]
        self.lab.exec("switch", route, check=True)


class Demonstration:
    """The guest of the demonstration, which migrates from node to node."""

    def __init__(self, cluster: DemoCluster, vmid: int) -> None:
        self._cluster = cluster
        self.vmid = vmid
        self._mac = f"52:54:00:6b:{(vmid >> 8) % 250:02x}:{vmid % 250 + 1:02x}"
        self.address = address_of(self._mac)
        self.monitor = f"/run/qemu-server/{vmid}.mon"
        """The path of the guest's second QMP socket, on the node where the guest runs."""

    @classmethod
    def create(cls, cluster: DemoCluster) -> Demonstration:
        """Create the guest on the first node. Its disk is a copy of the test image on the shared storage."""
        first = cluster.nodes[0]
        vmid = int(str(cluster.api_get(first, "/cluster/nextid")))
        guest = cls(cluster, vmid)
        shutil.copyfile(build(), cluster.lab.places.shared / IMAGE_NAME)
        settings = (
            "--name",
            "demo",
            "--memory",
            "256",
            "--cores",
            "1",
            "--serial0",
            "socket",
            "--agent",
            "1",
        )
        net = ("--net0", f"virtio={guest._mac},bridge=vmbr0")
        cluster.run(first, "qm", "create", str(vmid), *settings, *net)
        image = f"{SHARED_MOUNT}/{IMAGE_NAME}"
        target = ("--format", "qcow2", "--target-disk", "virtio0")
        cluster.run(first, "qm", "disk", "import", str(vmid), image, STORAGE, *target)
        cluster.run(first, "qm", "set", str(vmid), "--boot", "order=virtio0")
        return guest

    @contextmanager
    def watched(self, echo_interval_s: float = ECHO_INTERVAL_S) -> Iterator[Watches]:
        """Watch the guest while the block runs."""
        lab, path = self._cluster.lab, f"/run/qemu-server/{self.vmid}.serial0"
        with ExitStack() as stack:
            serial = {node: SerialWatch(lab, node, path) for node in self._cluster.nodes}
            echo = EchoWatch(lab, self.address, echo_interval_s)
            watches = Watches(serial, echo, PageWatch(lab, self.address))
            for watch in (*serial.values(), watches.echo, watches.page):
                stack.enter_context(watch)
            yield watches

    def start(self, watches: Watches) -> None:
        """Start the guest and wait until its services answer. Raises ``LabError`` after two minutes."""
        self._cluster.run(self._cluster.nodes[0], "qm", "start", str(self.vmid))
        answers = (watches.echo.first_answer, watches.page.first_answer)
        if not all(answer.wait(BOOT_TIMEOUT_S) for answer in answers):
            raise LabError(
                f"the guest did not answer within {BOOT_TIMEOUT_S:g} s; see: kvorum lab exec n1 -- qm status"
            )

    def migrate(self, source: str, target: str, watches: Watches, *options: str) -> Leg:
        """Migrate the running guest, and return the measurements.

        If the migration fails, the error is stored in the result instead of being raised.
        """
        time.sleep(WATCH_MARGIN_S)  # the guest is watched during this time, too
        started_at = time.monotonic()
        command = ["qm", "migrate", str(self.vmid), target, "--online", "1", *options]
        result = self._cluster.lab.exec(source, command, timeout_s=COMMAND_TIMEOUT_S)
        ended_at = time.monotonic()
        time.sleep(WATCH_MARGIN_S)
        begin, end = started_at - WATCH_MARGIN_S, ended_at + WATCH_MARGIN_S
        gap_s = longest_gap_s(watches.echo.arrivals, begin, end)
        checked = audit(counts(watches.chunks()))
        output_lines = (result.stderr or result.stdout).strip().splitlines()
        return Leg(
            source,
            target,
            ended_at - started_at,
            downtime_ms(result.stdout),
            gap_s * 1000,
            len(checked.lost),
            len(checked.repeated),
            (output_lines or ["failed without output"])[-1] if result.returncode else "",
        )

    def remove(self, node: str) -> None:
        """Stop the guest and destroy it with its disk."""
        for verb in ("stop", "destroy"):
            self._cluster.lab.exec(node, ["qm", verb, str(self.vmid)], timeout_s=COMMAND_TIMEOUT_S)
        (self._cluster.lab.places.shared / IMAGE_NAME).unlink(missing_ok=True)


@dataclass(frozen=True, slots=True)
class Watches:
    """All threads that watch the guest."""

    serial: dict[str, SerialWatch]
    echo: EchoWatch
    page: PageWatch

    def chunks(self) -> list[Chunk]:
        """Returns the guest's serial output, collected from all nodes."""
        return [chunk for watch in self.serial.values() for chunk in list(watch.chunks)]

    def failures(self) -> list[str]:
        """Returns an error message for each watching thread that ended with an exception."""
        return [w.failure for w in (*self.serial.values(), self.echo, self.page) if w.failure]


def prepare(lab: Lab, out: IO[str]) -> tuple[DemoCluster, Demonstration]:
    """Form the cluster and create the guest, which stays off. Raises ``KvorumError``."""
    cluster = DemoCluster(lab)
    print(f"nodes: {', '.join(cluster.nodes)}; forming the cluster and making the guest", file=out)
    cluster.form_cluster()
    cluster.add_shared_storage()
    cluster.add_guest_route()
    return cluster, Demonstration.create(cluster)


def start_only(lab: Lab, out: IO[str]) -> None:
    """Start a guest on the first node, leave it running, and print how to migrate it.

    Raises ``KvorumError``.
    """
    cluster, guest = prepare(lab, out)
    with guest.watched() as watches:
        guest.start(watches)
    first, second, *_ = cluster.nodes
    cluster.add_templates(first)
    print(next_steps(lab.status(), command(lab.places), guest.vmid, first, second), file=out)


def command(places: plan.Places) -> str:
    """Returns the start of a command line with which the user can control this lab.

    An example is ``sudo kvorum lab --dir /srv/lab``. The program's path and ``sudo`` match the way the
    current process was started.
    """
    program = sys.argv[0] if "/" in sys.argv[0] else "kvorum"
    program = f"sudo {program}" if "SUDO_USER" in os.environ else program
    if places == plan.Places():
        return f"{program} lab"
    return f"{program} lab --dir {shlex.quote(str(places.state.parent))}"


def next_steps(status: Mapping[str, object], lab_command: str, vmid: int, first: str, second: str) -> str:
    """Returns a text that tells the user how to log in to a new lab and migrate its guest.

    ``status`` is the result of ``Lab.status``, and ``lab_command`` is the result of ``command``.
    """
    page = f"Open {status['page']} and log in as root with the password {status['password']}\n"
    return (
        f"{page if status['page'] else ''}VM {vmid} 'demo' runs on {first}. To move it while it runs, choose "
        f"Migrate on the page, or run:\n  {lab_command} exec {first} -- qm migrate {vmid} {second} --online"
    )


def run(lab: Lab, *, keep: bool, out: IO[str]) -> Report:
    """Run the whole demonstration. Raises ``KvorumError``, such as ``LabError``, if it can't run at all."""
    cluster, guest = prepare(lab, out)
    current_node = cluster.nodes[0]
    legs: list[Leg] = []
    lost = repeated = 0
    try:
        with guest.watched() as watches:
            guest.start(watches)
            print(f"the guest runs at {current_node} and answers at {guest.address}", file=out)
            for source, target in round_trip(cluster.nodes):
                leg = guest.migrate(source, target, watches)
                legs.append(
                    Leg(
                        **{
                            **asdict(leg),
                            "counts_lost": leg.counts_lost - lost,
                            "counts_repeated": leg.counts_repeated - repeated,
                        }
                    )
                )
                lost, repeated = leg.counts_lost, leg.counts_repeated
                if leg.error:
                    print(f"{source} to {target} failed: {leg.error}", file=out)
                    break
                current_node = target
                print(f"{source} to {target}: {leg.duration_s:.1f} s", file=out)
            disks_healthy = _disks_healthy(watches.page)
        if failures := watches.failures():
            raise LabError(f"the guest could not be watched: {'; '.join(failures)}")
        return _report(legs, watches, disks_healthy)
    finally:
        if not keep:
            guest.remove(current_node)


def _disks_healthy(page: PageWatch) -> bool:
    """Returns whether the guest reports that it has written to all its disks, and that none has an error."""
    try:
        disks = page.fetch().get("disks")
    except (OSError, ValueError):
        return False
    return (
        isinstance(disks, dict)
        and bool(disks)
        and all(d["error"] == 0 and d["flushed"] for d in disks.values())
    )


def _report(legs: Sequence[Leg], watches: Watches, disks_in_order: bool) -> Report:
    checked = audit(counts(watches.chunks()))
    return Report(
        legs=tuple(legs),
        counted=checked.last - checked.first + 1,
        counts_lost=len(checked.lost),
        counts_repeated=len(checked.repeated),
        echoes_sent=watches.echo.sent,
        echoes_back=len(watches.echo.arrivals),
        http_in_order=len(watches.page.answers) > 1 and in_order(watches.page.answers),
        disks_in_order=disks_in_order,
    )


def show(report: Report) -> None:
    """Print the report as a table."""
    from rich.console import Console
    from rich.table import Table

    table = Table(title="Live migration, round the lab")
    for name in ("from", "to"):
        table.add_column(name)
    for name in ("duration", "QEMU's downtime", "longest gap of echoes", "counts lost"):
        table.add_column(name, justify="right")
    for leg in report.legs:
        downtime = "-" if leg.downtime_ms is None else f"{leg.downtime_ms:.0f} ms"
        cells = (f"{leg.duration_s:.2f} s", downtime, f"{leg.longest_gap_ms:.0f} ms", str(leg.counts_lost))
        table.add_row(leg.source, leg.target, *cells, style="" if leg.succeeded else "red")
    console = Console()
    console.print(table)
    console.print(
        f"{report.counted} counts on the serial console, {report.counts_lost} lost, "
        f"{report.counts_repeated} twice; "
        f"{report.echoes_back} of {report.echoes_sent} echoes; counter over HTTP "
        f"{'never went back' if report.http_in_order else 'WENT BACK OR WAS SILENT'}; "
        f"disk {'written to the end' if report.disks_in_order else 'FAILED'}"
    )


def main(argv: Sequence[str], lab: Lab | None = None) -> int:
    """Run ``kvorum lab demo [--json] [--keep] [--start-only]``. Returns 0 on success, else 1."""
    parser = argparse.ArgumentParser(
        prog="kvorum lab demo", description="Live-migrate a guest between the nodes of the running lab."
    )
    parser.add_argument("--json", action="store_true", help="print one JSON object instead of the table")
    parser.add_argument("--keep", action="store_true", help="leave the guest running")
    parser.add_argument("--start-only", action="store_true", help="only start the guest; don't migrate it")
    options = parser.parse_args(argv)
    try:
        if options.start_only:
            start_only(lab or Lab(), sys.stderr)
            return 0
        report = run(lab or Lab(), keep=options.keep, out=sys.stderr)
    except (KvorumError, ImageFailed, ValueError) as error:
        print(error, file=sys.stderr)
        return 1
    if options.json:
        print(json.dumps({**asdict(report), "good": report.succeeded}))
    else:
        show(report)
    return 0 if report.succeeded else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
