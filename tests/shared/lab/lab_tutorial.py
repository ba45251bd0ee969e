"""Follows docs/tutorial.md on two nodes and a plain machine.

The nodes have the package and the bridge already; test_server_readme.py covers those steps. The lab has no
internet, so the catalogue's ``debian`` is the lab's small guest, and the two ``ssh`` commands are left out.
"""

from __future__ import annotations

import hashlib
import shutil
import time
from collections.abc import Sequence

from lab_cluster import Cluster, address
from lab_terminal import converse
from manual import ROOT, Shown, commands, missing_line

from kvorum.devtools.lab import Lab, image, plan

PAGE = ROOT / "docs/tutorial.md"
MACHINES = {"n1": "n1", "n2": "n2", "vote": "p1"}
LOOKING = ("pvecm status", "pvecm protection", "ha-manager status", "ha-manager outlook")
"""The commands that a reader repeats until they show what the page has."""
WAIT_S = 420.0
"""Longer than the pause between two replications."""


def offer_the_labs_guest_as_debian(cluster: Cluster) -> None:
    shared, disk = cluster.lab.places.shared, image.build()
    shutil.copyfile(disk, shared / "guest.qcow2")
    server = ("python3", "-m", "http.server", "--bind", "127.0.0.1", "--directory", "/mnt/shared", "8087")
    cluster.run_ok("n1", "systemd-run", "--collect", *server)
    entry = (
        "image: debian", "url http://127.0.0.1:8087/guest.qcow2", "user debian", "set agent=1",
        f"checksum {hashlib.sha256(disk.read_bytes()).hexdigest()}",
    )  # fmt: skip
    cluster.run_ok("n1", "tee", "/etc/pve/vm-images.cfg", input="\n\t".join(entry) + "\n")
    cluster.until("n1", "ss -ltn | grep -q :8087")


def dialogue_of(lab: Lab, example: Shown, ntfy: str = "") -> Sequence[tuple[str, str]]:
    """Returns the questions of a command, with the answers that the page gives. ``ntfy`` is a server."""
    if example.text.startswith("pvecm qdevice setup"):
        return [("(yes/no)? ", "yes"), ("password of root@", lab.password)]
    if example.text != "pvenode setup":
        return []
    create = [("Cluster (", "create"), ("Name of the cluster [home]", "")]
    phone = [("Send problems to", "ntfy"), ("Topic", ""), ("Server", ntfy), ("Token", ""), ("Heartbeat", "")]
    create += phone if ntfy else [("Send problems to", "")]
    join = [
        ("Cluster (", "join"),
        ("Address of a server", address(lab, "n1", 0)),
        ("(yes/no)? ", "yes"),
        ("password on", lab.password),
    ]
    cluster = create if example.node == "n1" else join
    return [("Name of this server", example.node), *cluster, ("Carry it out", "yes")]


def run(lab: Lab, example: Shown, ntfy: str = "") -> None:
    command = example.text.replace("192.0.2.10", plan.address(0, plan.PLAIN_FIRST))
    deadline = time.monotonic() + WAIT_S * example.text.startswith(LOOKING)
    dialogue = dialogue_of(lab, example, ntfy)
    while True:
        status, screen = converse(lab, MACHINES[example.node], command, dialogue, WAIT_S)
        missing = missing_line(example.output, screen.splitlines())
        if not (status or missing):
            return
        assert time.monotonic() < deadline, f"{example}\nstatus {status}, missing: {missing}\n{screen}"
        time.sleep(3)


def chapters() -> dict[int, list[Shown]]:
    """Returns the commands that name their machine, by the number of their chapter."""
    lines, found = PAGE.read_text().splitlines(), dict[int, list[Shown]]()
    for example in commands(PAGE):
        if example.node:
            chapter = sum(line.startswith("## ") for line in lines[: example.line])
            found.setdefault(chapter, []).append(example)
    return found
