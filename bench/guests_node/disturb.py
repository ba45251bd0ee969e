"""Kills guests without going through our daemons. Runs inside a node, with the node's python3.

    python3 disturb.py PAUSE_S VMID…

Sends SIGKILL to one QEMU after the other. Prints {VMID: TIME}, where TIME is the moment of the kill, in
seconds of the host's monotonic clock.
"""

import json
import os
import signal
import sys
import time
from pathlib import Path


def main(pause_s: str, *vmids: str) -> None:
    killed_at = {}
    for vmid in vmids:
        pid = int(Path(f"/run/qemu-server/{vmid}.pid").read_text())
        killed_at[vmid] = time.monotonic()
        os.kill(pid, signal.SIGKILL)
        time.sleep(float(pause_s))
    print(json.dumps(killed_at))


main(*sys.argv[1:])
