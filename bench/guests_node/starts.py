"""Times ``qm start``, alternating with the bare QEMU command line. Runs inside a node, with its python3.

    python3 starts.py VMID ROUNDS

Prints {"ours_running": […], "ours_command": […], "bare_running": […]} in ms, counted from the start of the
command. The ``running`` times end when QMP reports that the guest runs. ``ours_command`` ends when ``qm
start`` exits.

The bare command line comes from ``qm showcmd``. Our daemon normally passes sockets and taps to QEMU as file
descriptors. The bare QEMU opens its own sockets instead, and uses NAT for the network.
"""

import json
import re
import shlex
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

BARE = "/run/kvorum-bench"
DEADLINE_S = 60


class Qmp:
    """One QMP connection, made as soon as there is a socket at ``path``."""

    def __init__(self, path: str) -> None:
        end = time.monotonic() + DEADLINE_S
        while True:
            self._socket = socket.socket(socket.AF_UNIX)
            self._socket.settimeout(DEADLINE_S)
            try:
                self._socket.connect(path)
                break
            except OSError:
                self._socket.close()
                if time.monotonic() > end:
                    raise
                time.sleep(0.001)
        self._stream = self._socket.makefile("rw")
        self._stream.readline()
        self.run("qmp_capabilities")

    def run(self, command: str) -> dict:
        self._stream.write(json.dumps({"execute": command}) + "\n")
        self._stream.flush()
        while "return" not in (answer := json.loads(self._stream.readline())):
            if "error" in answer:
                sys.exit(answer["error"]["desc"])
        return answer["return"]

    def until_running(self) -> None:
        while not self.run("query-status")["running"]:
            time.sleep(0.001)


def bare(vmid: str) -> list[str]:
    """Returns the guest's QEMU command line, changed so that it runs without our daemon."""
    line = subprocess.run(["qm", "showcmd", vmid], check=True, capture_output=True, text=True).stdout
    words = []
    for word in shlex.split(line):
        if match := re.match(r"socket,id=(\w+),fd=\d+(.*)", word):
            word = f"socket,id={match[1]},path={BARE}.{match[1]}{match[2]}"
        elif match := re.match(r"tap,id=(\w+),fd=\d+", word):
            word = f"user,id={match[1]}"
        words.append(word)
    return words


def start_bare(words: list[str]) -> float:
    """Returns the seconds from starting QEMU until the guest runs."""
    started = time.monotonic()
    with subprocess.Popen(words, stdin=subprocess.DEVNULL) as process:
        qmp = Qmp(f"{BARE}.qmp")
        qmp.run("cont")
        qmp.until_running()
        took = time.monotonic() - started
        qmp.run("quit")
        process.wait(DEADLINE_S)
    for path in Path(BARE).parent.glob(Path(BARE).name + ".*"):
        path.unlink()
    return took


def start_ours(vmid: str) -> tuple[float, float]:
    """Returns the seconds from starting ``qm start`` until the guest runs, and until the command ends."""
    running: list[float] = []

    def watch() -> None:
        Qmp(f"/run/qemu-server/{vmid}.mon").until_running()
        running.append(time.monotonic())

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    started = time.monotonic()
    subprocess.run(["qm", "start", vmid], check=True, stdout=subprocess.DEVNULL)
    ended = time.monotonic()
    watcher.join(DEADLINE_S)
    subprocess.run(["qm", "stop", vmid], check=True, stdout=subprocess.DEVNULL)
    return running[0] - started, ended - started


def main(vmid: str, rounds: str) -> None:
    words = bare(vmid)
    samples: dict[str, list[float]] = {"ours_running": [], "ours_command": [], "bare_running": []}
    for _ in range(int(rounds)):
        samples["bare_running"].append(start_bare(words) * 1000)
        running, command = start_ours(vmid)
        samples["ours_running"].append(running * 1000)
        samples["ours_command"].append(command * 1000)
    print(json.dumps(samples))


main(*sys.argv[1:])
