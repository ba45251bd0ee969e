"""Tests the test guest's image under plain QEMU with TCG on this host."""

from __future__ import annotations

import json
import re
import select
import shutil
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kvorum.lab import image
from kvorum.lab.guest import ring

MAC = "52:54:00:6b:12:34"
BOOT_DEADLINE_S = 240.0
pytestmark = [
    pytest.mark.timeout(1500),
    pytest.mark.skipif(shutil.which("qemu-system-x86_64") is None, reason="qemu-system-x86 is not installed"),
]


@pytest.fixture(scope="module")
def guest_image() -> Path:
    return image.build()


def free_port(kind: socket.SocketKind) -> int:
    with socket.socket(socket.AF_INET, kind) as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


class Guest:
    """One running guest, with two disks in ``directory``."""

    def __init__(self, directory: Path, bus: str = "virtio") -> None:
        self.http, self.echo = free_port(socket.SOCK_STREAM), free_port(socket.SOCK_DGRAM)
        self.qmp_path, self.agent_path = directory / "qmp", directory / "agent"
        for path in (self.qmp_path, self.agent_path):
            path.unlink(missing_ok=True)
        self.lines: list[str] = []
        self._text = b""
        address = ring.address_of(MAC)
        forwards = (
            f"hostfwd=tcp:127.0.0.1:{self.http}-{address}:80,hostfwd=udp:127.0.0.1:{self.echo}-{address}:7"
        )
        drives: list[str] = []
        for number, name in enumerate(("own", "second")):
            drives += ["-drive", f"file={directory}/{name}.qcow2,format=qcow2,if=none,id=d{number}"]
            kind = {"virtio": "virtio-blk-pci", "scsi": "scsi-hd", "ide": "ide-hd"}[bus]
            unit = f",bus=ide.{number}" if bus == "ide" else ""
            drives += ["-device", f"{kind},drive=d{number},bootindex={number}{unit}"]
        controller = ["-device", "virtio-scsi-pci"] if bus == "scsi" else []
        argv = ["qemu-system-x86_64", "-accel", "tcg", "-m", "256", "-nodefaults", "-display", "none"]
        argv += ["-serial", "stdio", "-qmp", f"unix:{self.qmp_path},server=on,wait=off", *controller, *drives]
        argv += ["-netdev", f"user,id=n,net=198.19.0.0/16,host=198.19.0.2,{forwards}"]
        argv += ["-device", f"virtio-net-pci,netdev=n,mac={MAC}", "-device", "virtio-serial"]
        argv += ["-chardev", f"socket,path={self.agent_path},server=on,wait=off,id=agent"]
        argv += ["-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"]
        self.process = subprocess.Popen(argv, stdout=subprocess.PIPE, stdin=subprocess.DEVNULL)

    def wait_line(self, pattern: str, deadline_s: float = BOOT_DEADLINE_S) -> re.Match[str]:
        """Waits for the next line that matches ``pattern``. Records every line in ``lines``.

        The deadline starts again as long as the firmware loads the kernel. It reads an IDE disk sector by
        sector, and on a busy host each request waits for the scheduler: 25 a second at a load of 30.
        """
        deadline, reads = time.monotonic() + deadline_s, 0
        assert self.process.stdout is not None
        while True:
            *complete, self._text = self._text.split(b"\n")
            for index, line in enumerate(complete):
                self.lines.append(line.decode("ascii", "replace").strip("\r"))
                if match := re.search(pattern, self.lines[-1]):
                    self._text = b"\n".join([*complete[index + 1 :], self._text])
                    return match
            ready, _, _ = select.select([self.process.stdout], [], [], max(0, deadline - time.monotonic()))
            if not ready and not self.lines and reads < (reads := self._reads()):
                deadline = time.monotonic() + deadline_s
                continue
            assert ready, (
                f"no line with '{pattern}' within {deadline_s} s; last: {self.lines[-5:]}\n"
                f"{self.execute('human-monitor-command', {'command-line': 'info registers'})}"
            )
            more = self.process.stdout.read1(65536)  # type: ignore[attr-defined]
            assert more, f"QEMU ended before a line with '{pattern}'; last: {self.lines[-5:]}"
            self._text += more

    def execute(self, command: str, arguments: dict[str, str] | None = None) -> object:
        """Runs a QMP command, and returns its result."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(20)
            monitor.connect(str(self.qmp_path))
            stream = monitor.makefile("rw")
            stream.readline()
            for name, values in (("qmp_capabilities", None), (command, arguments)):
                stream.write(json.dumps({"execute": name, "arguments": values or {}}) + "\n")
                stream.flush()
                while "return" not in (answer := json.loads(stream.readline())):
                    pass
            return answer["return"]

    def _reads(self) -> int:
        disks = self.execute("query-blockstats")
        assert isinstance(disks, list)
        return sum(disk["stats"]["rd_operations"] for disk in disks)

    def counts(self) -> list[int]:
        """Returns all counter values that the guest has printed on its serial console so far."""
        return [int(m[1]) for line in self.lines if (m := re.search(r"^count (\d+)$", line))]

    def http_status(self) -> dict[str, object]:
        """Returns the guest's status from its HTTP server."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http}/", timeout=20) as reply:
            status: dict[str, object] = json.load(reply)
            return status

    def close(self) -> None:
        self.process.kill()
        self.process.wait(20)
        assert self.process.stdout is not None
        self.process.stdout.close()


def make_disks(guest_image: Path, folder: Path) -> Path:
    own = ["qemu-img", "create", "-q", "-f", "qcow2", "-b", str(guest_image), "-F", "qcow2"]
    subprocess.run([*own, str(folder / "own.qcow2")], check=True)
    second = ["qemu-img", "create", "-q", "-f", "qcow2", str(folder / "second.qcow2"), "64M"]
    subprocess.run(second, check=True)
    return folder


@pytest.fixture
def disks(guest_image: Path, tmp_path: Path) -> Path:
    return make_disks(guest_image, tmp_path)


@pytest.fixture(scope="module")
def guest(guest_image: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guest]:
    """A guest shared by all read-only tests, because each boot takes seven seconds of processor time."""
    running = Guest(make_disks(guest_image, tmp_path_factory.mktemp("guest")))
    yield running
    running.close()


def sequence(disk: Path, offset: int) -> ring.Sequence:
    """Returns the counter values that a stopped guest left in a disk's ring buffer."""
    raw = disk.with_suffix(".raw")
    subprocess.run(["qemu-img", "convert", "-O", "raw", str(disk), str(raw)], check=True)
    with raw.open("rb") as content:
        content.seek(offset)
        values = ring.read_sequence(content.read(ring.RING_BYTES))
    assert values is not None
    return values


def test_the_guest_counts_five_times_a_second_and_skips_nothing(guest: Guest) -> None:
    last = int(guest.wait_line(r"^count (\d+)$")[1])
    took_s: list[float] = []
    while not took_s or took_s[-1] >= 8:  # allow three tries on a busy host
        start, last = time.monotonic(), last + 25
        guest.wait_line(rf"^count {last}$", 30)
        took_s.append(time.monotonic() - start)
        assert sum(took_s) > 4.5 * len(took_s) and len(took_s) <= 3, took_s
    counts = guest.counts()
    assert counts == list(range(1, last + 1))


def test_the_guest_reports_its_count_and_disks_over_http(guest: Guest) -> None:
    printed = int(guest.wait_line(r"^count (\d+)$")[1])
    status = guest.http_status()
    assert isinstance(status["count"], int) and status["count"] >= printed
    assert isinstance(status["disks"], dict)
    assert set(status["disks"]) == {"vda2", "vdb"}
    assert all(disk["error"] == 0 for disk in status["disks"].values())


def test_the_guest_echoes_a_hundred_packets_a_second(guest: Guest) -> None:
    guest.wait_line(r"^count \d+$")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as prober:
        prober.settimeout(10)
        prober.connect(("127.0.0.1", guest.echo))
        prober.send(b"warm up")
        assert prober.recv(100) == b"warm up"
        due, answered = time.monotonic(), set()
        prober.settimeout(0)
        for number in range(300):
            due += 0.01
            prober.send(b"%d" % number)
            while (remaining_s := due - time.monotonic()) > 0:
                if select.select([prober], [], [], remaining_s)[0]:
                    answered.add(prober.recv(100))
        while len(answered) < 300 and select.select([prober], [], [], 5)[0]:
            answered.add(prober.recv(100))
    assert len(answered) == 300


def test_flushed_counts_survive_a_power_cut_and_the_guest_continues_from_them(disks: Path) -> None:
    guest = Guest(disks)
    try:
        guest.wait_line(r"^count 15$")
        status = guest.http_status()["disks"]
        assert isinstance(status, dict)
    finally:
        guest.close()
    own = sequence(disks / "own.qcow2", ring.OWN_RING_OFFSET_BYTES)
    second = sequence(disks / "second.qcow2", ring.OTHER_RING_OFFSET_BYTES)
    assert own.last >= status["vda2"]["flushed"] > 0
    assert second.last >= status["vdb"]["flushed"] > 0
    assert own.missing == own.misplaced == second.missing == second.misplaced == ()

    again = Guest(disks)
    try:
        match = again.wait_line(r"pulse boot (\d+) from (\d+)")
        assert match[1] == "2"
        assert int(match[2]) == max(own.last, second.last)
    finally:
        again.close()


def press_the_power_button(guest: Guest) -> None:
    guest.execute("system_powerdown")


def shut_down_by_the_agent(guest: Guest) -> None:
    with socket.socket(socket.AF_UNIX) as agent:
        agent.settimeout(30)
        agent.connect(str(guest.agent_path))
        stream = agent.makefile("rw")
        stream.write('{"execute": "guest-ping"}\n')
        stream.flush()
        assert json.loads(stream.readline()) == {"return": {}}
        stream.write('{"execute": "guest-shutdown"}\n')
        stream.flush()


@pytest.mark.parametrize(
    ("bus", "switch_off"), [("scsi", press_the_power_button), ("ide", shut_down_by_the_agent)]
)
def test_the_guest_boots_from_other_buses_and_shuts_down_on_request(
    disks: Path, bus: str, switch_off: Callable[[Guest], None]
) -> None:
    guest = Guest(disks, bus)
    try:
        guest.wait_line(r"^count 5$")
        status = guest.http_status()["disks"]
        assert isinstance(status, dict)
        # Either disk may be sda, because Linux probes disks in parallel.
        assert set(status) in ({"sda2", "sdb"}, {"sdb2", "sda"})
        assert all(disk["flushed"] > 0 for disk in status.values())
        switch_off(guest)
        assert guest.process.wait(30) == 0
    finally:
        guest.close()


def test_the_image_is_small_and_cached(guest_image: Path) -> None:
    assert guest_image.stat().st_size < 100 << 20
    built = guest_image.stat()
    assert image.build() == guest_image
    again = guest_image.stat()
    assert (again.st_ino, again.st_mtime_ns) == (built.st_ino, built.st_mtime_ns), "it was built again"
