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
    context = ssl._create_unverified_context()
    connection = http.client.HTTPSConnection("127.0.0.1", 8006, timeout=10, context=context)
    rows: dict[int, dict] = {}
    changed_at: dict[int, float] = {}
    unchanged_s: dict[int, float] = {}
    requests = 0
    while not select.select([sys.stdin], [], [], EVERY_S)[0]:
        connection.request("GET", "/api2/json/cluster/resources?type=vm", headers={"Authorization": token})
        resources = json.loads(connection.getresponse().read())["data"]
        at, requests = time.monotonic(), requests + 1
        for row in resources:
            vmid = row["vmid"]
            if vmid not in watched or row == rows.get(vmid):
                continue
            before = rows.get(vmid)
            if before is None or before["status"] != row["status"]:
                print(json.dumps({"vmid": vmid, "status": row["status"], "at": at}), flush=True)
            elif row["status"] == "running" and vmid in changed_at:
                unchanged_s[vmid] = max(unchanged_s.get(vmid, 0.0), at - changed_at[vmid])
            rows[vmid], changed_at[vmid] = row, at
    for vmid, row in rows.items():  # a row that froze for good has no later change that would count it
        if row["status"] == "running":
            unchanged_s[vmid] = max(unchanged_s.get(vmid, 0.0), at - changed_at[vmid])
    print(json.dumps({"stood_still_s": unchanged_s, "asked": requests}), flush=True)


main(*sys.argv[1:])
