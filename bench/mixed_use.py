"""Measures the daemons' memory after mixed client use: ``python bench/mixed_use.py [--rounds 60]``.

Each round requests the lists that clients use, uploads an image, imports it as a disk, and migrates a running
guest to another node and back. The baseline is the memory of the same daemons after a restart. Only pvedaemon
has a goal (``GOAL_MIB``). Needs a running lab (``make lab``).
"""

from __future__ import annotations

import argparse
import json
import secrets
import sys
import time

import requests
import urllib3
from figures import ratio, show
from memory import PROBE

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster

GOAL_MIB = 75
DAEMONS = ("pvedaemon", "pveproxy", "pve-cluster")
GUEST, TARGET = 9790, 9791
IMAGE_MIB = 32
SETTLED_S = 70
"""After this time the daemons have released their unused memory."""
LISTS = (
    "/cluster/resources",
    "/cluster/tasks",
    "/cluster/status",
    "/nodes/{node}/qemu",
    "/nodes/{node}/tasks?limit=500",
    "/nodes/{node}/storage",
    "/nodes/{node}/storage/local/content",
    "/nodes/{node}/rrddata?timeframe=hour",
    "/nodes/{node}/journal?lastentries=500",
    "/access/users",
)


class Client:
    """An API client with a ticket."""

    def __init__(self, base: str, password: str) -> None:
        urllib3.disable_warnings(urllib3.exceptions.InsecureRequestWarning)
        self._session = requests.Session()
        self._session.verify, self._session.trust_env = False, False
        self._base = f"{base}/api2/json"
        form = {"username": "root@pam", "password": password}
        login = self.call("POST", "/access/ticket", data=form)
        self._session.cookies.set("PVEAuthCookie", login["ticket"])
        self._session.headers["CSRFPreventionToken"] = login["CSRFPreventionToken"]

    def call(self, verb: str, path: str, **options: object) -> dict[str, str]:
        """Returns the answer's data. Raises for an error status."""
        answer = self._session.request(verb, self._base + path, timeout=120, **options)
        answer.raise_for_status()
        data: dict[str, str] = answer.json()["data"]
        return data


def memory(lab: Lab, node: str) -> dict[str, float]:
    """Returns each daemon's memory (PSS) in MiB."""
    probe = ["python3", "-c", PROBE, json.dumps(DAEMONS), "1"]
    usage = json.loads(lab.exec(node, probe, timeout_s=60, check=True).stdout)
    return {unit: round(figures["pss_mib"], 1) for unit, figures in usage.items()}


def one_round(cluster: DemoCluster, client: Client, node: str, other: str, image: bytes) -> None:
    """Simulates a few minutes of client activity."""
    for path in LISTS * 5:
        client.call("GET", path.format(node=node))
    upload = {"content": (None, "iso"), "filename": ("bench.iso", image)}
    client.call("POST", f"/nodes/{node}/storage/local/upload", files=upload)
    iso = "/var/lib/vz/template/iso/bench.iso"
    cluster.run(node, "qm", "create", str(TARGET), "--memory", "64")
    cluster.run(node, "qm", "disk", "import", str(TARGET), iso, "local", "--format", "raw")
    cluster.run(node, "qm", "destroy", str(TARGET))
    client.call("DELETE", f"/nodes/{node}/storage/local/content/local:iso/bench.iso")
    cluster.run(node, "qm", "migrate", str(GUEST), other, "--online")
    cluster.run(other, "qm", "migrate", str(GUEST), node, "--online")


def main() -> int:
    """Runs the rounds, and prints the daemons' memory before and after."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=60)
    parser.add_argument("--node", default="n1")
    options = parser.parse_args()
    lab = Lab()
    cluster = DemoCluster(lab)
    cluster.form_cluster()
    node = options.node
    other = next(name for name in cluster.nodes if name != node)
    status = lab.status()
    client = Client(str(status["page"]), lab.password)
    cluster.run(node, "systemctl", "restart", "pvedaemon", "pveproxy", "pve-cluster")
    cluster.run(node, "sh", "-c", "until pvesh get /version >/dev/null 2>&1; do sleep 0.2; done")
    time.sleep(SETTLED_S)
    before = memory(lab, node)
    # Random data with a boot signature, so that the import accepts it as a disk.
    image = b"\0" * 510 + b"\x55\xaa" + secrets.token_bytes((IMAGE_MIB << 20) - 512)
    cluster.run(node, "qm", "create", str(GUEST), "--memory", "64", "--vga", "none")
    cluster.run(node, "qm", "start", str(GUEST))
    began = time.monotonic()
    try:
        for _ in range(options.rounds):
            one_round(cluster, client, node, other, image)
    finally:
        for name in (node, other):
            for verb in ("stop", "destroy"):
                for vmid in (GUEST, TARGET):
                    lab.exec(name, ["qm", verb, str(vmid)])
    took_s = time.monotonic() - began
    at_once = memory(lab, node)
    time.sleep(SETTLED_S)
    after = memory(lab, node)
    show(
        "mixed use",
        unit="MiB PSS",
        rounds=options.rounds,
        took_s=round(took_s),
        at_once=at_once,
        ours=after,
        baseline=before,
        ratio=ratio(after["pvedaemon"], before["pvedaemon"]),
        goal={"pvedaemon": GOAL_MIB, "met": after["pvedaemon"] < GOAL_MIB},
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
