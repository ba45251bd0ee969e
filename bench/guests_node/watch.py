"""Measures how stale /cluster/resources gets. Runs inside a node, with the node's python3.

    python3 watch.py TOKEN VMID,…

Polls this node's API until standard input closes. Prints {"vmid", "status", "at"} for each status change,
with ``at`` in seconds of the host's monotonic clock.

At the end it prints {"stood_still_s": {VMID: …}, "asked": N}. ``asked`` is the number of requests.
``stood_still_s`` is the longest time for which a running guest's row stayed unchanged. This time shows how
stale the row got, because the row includes the guest's uptime, which changes with every report from its node.
"""

import http.client
import json
import select
import ssl
import sys
import time

EVERY_S = 0.02


def main(token: str, vmids: str) -> None:
    watched = {int(word) for word in vmids.split(",")}
    trust = ssl._create_unverified_context()
    page = http.client.HTTPSConnection("127.0.0.1", 8006, timeout=10, context=trust)
    rows: dict[int, dict] = {}
    since: dict[int, float] = {}
    still: dict[int, float] = {}
    asked = 0
    while not select.select([sys.stdin], [], [], EVERY_S)[0]:
        page.request("GET", "/api2/json/cluster/resources?type=vm", headers={"Authorization": token})
        told = json.loads(page.getresponse().read())["data"]
        at, asked = time.monotonic(), asked + 1
        for row in told:
            vmid = row["vmid"]
            if vmid not in watched or row == rows.get(vmid):
                continue
            before = rows.get(vmid)
            if before is None or before["status"] != row["status"]:
                print(json.dumps({"vmid": vmid, "status": row["status"], "at": at}), flush=True)
            elif row["status"] == "running" and vmid in since:
                still[vmid] = max(still.get(vmid, 0.0), at - since[vmid])
            rows[vmid], since[vmid] = row, at
    for vmid, row in rows.items():  # a row that froze for good has no later change that would count it
        if row["status"] == "running":
            still[vmid] = max(still.get(vmid, 0.0), at - since[vmid])
    print(json.dumps({"stood_still_s": still, "asked": asked}), flush=True)


main(*sys.argv[1:])
