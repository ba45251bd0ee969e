"""Reports when QEMU stops and resumes its guest. Runs inside a node, with the node's python3.

    python3 events.py SOCKET

Connects to the QMP socket whenever it exists, and prints {"event", "at"} lines. ``at`` is QEMU's wall-clock
time in seconds; the nodes of a lab share that clock.
"""

import json
import socket
import sys
import time


def follow(path: str) -> None:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        stream = connection.makefile("rw")
        stream.write('{"execute": "qmp_capabilities"}\n')
        stream.flush()
        for line in stream:
            message = json.loads(line)
            if message.get("event") in ("STOP", "RESUME"):
                timestamp = message["timestamp"]
                at = timestamp["seconds"] + timestamp["microseconds"] / 1e6
                print(json.dumps({"event": message["event"], "at": at}), flush=True)


while True:
    try:
        follow(sys.argv[1])
    except BrokenPipeError:
        break
    except (OSError, ValueError):
        pass
    time.sleep(0.005)
