"""A Corosync ring whose nodes mount /etc/pve and apply its corosync.conf, without API or systemd."""

from __future__ import annotations

import contextlib
import select
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from corosync_ring import Ring, corosync_ring

FOLLOWER = Path(__file__).with_name("ring_follower.py")
EDIT = """
import re, sys
path, node, votes, grow = sys.argv[1], sys.argv[2], sys.argv[3], int(sys.argv[4])
text = open(path).read()
text = re.sub(rf"(name: {node}\\n.*?quorum_votes: )\\d+", rf"\\g<1>{votes}", text, count=1, flags=re.S)
text = re.sub(r"(config_version: )(\\d+)", lambda m: m[1] + str(int(m[2]) + grow), text)
with open(path, "w") as file:
    file.write(text)
"""
"""A script that edits corosync.conf in place, as nano does.

Its arguments are the path, a node's name, the node's new votes, and the increment of config_version.
"""


@dataclass
class FollowedRing:
    """A Corosync ring with one ``ring_follower.py`` process for each node."""

    ring: Ring
    root: Path
    processes: dict[int, subprocess.Popen[str]] = field(default_factory=dict)

    def node_root(self, number: int) -> Path:
        return self.root / f"n{number}"

    def conf(self, number: int) -> Path:
        """Returns the path of /etc/pve/corosync.conf inside the node."""
        return self.node_root(number) / "pve" / "corosync.conf"

    def stored(self, number: int) -> str:
        """Reads the node's /etc/pve/corosync.conf, even if its Corosync has ended."""
        path = self.conf(number).relative_to("/")
        return (Path(f"/proc/{self.processes[number].pid}/root") / path).read_text()

    def start(self, number: int) -> None:
        """Start ``ring_follower.py`` on a node. The node's Corosync must be running."""
        root = self.node_root(number)
        root.mkdir(parents=True, exist_ok=True)
        if not (root / "corosync").exists():
            (root / "corosync").symlink_to(self.ring.nodes[number].directory / "etc")
        peers = [f"n{n}={self.node_root(n)}" for n in self.ring.nodes if n != number]
        argv = self.ring.argv(number, [sys.executable, str(FOLLOWER), f"n{number}", str(root), *peers])
        with (root / "errors").open("ab") as errors:
            self.processes[number] = subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=errors, text=True)
        self.wait_for_output(number, "ready")

    def wait_for_output(self, number: int, word: str, timeout_s: float = 30.0) -> str:
        """Wait until the node's process prints a line with this word."""
        output = self.processes[number].stdout
        assert output is not None
        deadline = time.monotonic() + timeout_s
        while (remaining_s := deadline - time.monotonic()) > 0:
            if select.select([output], [], [], remaining_s)[0]:
                line = output.readline()
                if word in line:
                    return line
                assert line, (self.node_root(number) / "errors").read_text()
        errors = (self.node_root(number) / "errors").read_text()
        raise AssertionError(f"n{number} did not print '{word}': {errors}")

    def edit(
        self, number: int, node: str, votes: int, increment: int = 1
    ) -> subprocess.CompletedProcess[str]:
        """Edit /etc/pve/corosync.conf on a node."""
        argv = [sys.executable, "-c", EDIT, str(self.conf(number)), node, str(votes), str(increment)]
        return subprocess.run(
            self.ring.argv(number, argv), capture_output=True, text=True, timeout=60, check=False
        )

    def kill(self, number: int) -> None:
        """Simulates a power cut: kills Corosync and the daemons together."""
        self.ring.kill(number)
        self._end(number)

    def version(self, number: int) -> int:
        """Returns the config_version that the node's Corosync runs, or 0 if it is not running."""
        from kvorum.cluster.config.local_corosync import running_version

        with self.ring.inside(number):
            return running_version() or 0

    def wait_for_version(self, numbers: Sequence[int], version: int, timeout_s: float = 20.0) -> None:
        """Wait until Corosync runs this config_version on all of these nodes."""
        deadline = time.monotonic() + timeout_s
        while any(self.version(number) != version for number in numbers):
            assert time.monotonic() < deadline, {number: self.version(number) for number in numbers}
            time.sleep(0.01)  # Corosync has no event for a new version

    def _end(self, number: int) -> None:
        process = self.processes.pop(number, None)
        if process is not None:
            process.kill()
            process.wait(20)
            if process.stdout is not None:
                process.stdout.close()

    def close(self) -> None:
        for number in list(self.processes):
            self._end(number)


@contextlib.contextmanager
def followed_ring(root: Path, count: int) -> Iterator[FollowedRing]:
    """Runs a ring of ``count`` nodes, with corosync.conf in its store, until the end of the block."""
    with corosync_ring(count) as ring:
        followed = FollowedRing(ring, root)
        try:
            for number in ring.nodes:
                followed.start(number)
            _write_first_config(followed)
            followed.wait_for_version(list(ring.nodes), 1)
            yield followed
        finally:
            followed.close()


def _write_first_config(followed: FollowedRing) -> None:
    """Writes the first corosync.conf as soon as the store is writable."""
    script = "until cat {0} > {1} 2>/dev/null; do sleep 0.05; done; until test -s {1}; do sleep 0.05; done"
    source = followed.ring.nodes[1].directory / "etc" / "corosync.conf"
    argv = followed.ring.argv(1, ["timeout", "30", "sh", "-c", script.format(source, followed.conf(1))])
    subprocess.run(argv, check=True, timeout=40)
