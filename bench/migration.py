"""Compares our live migration with a bare QMP script: ``python bench/migration.py [ROUNDS]``.

Kvorum and the script each have their own test guest, and take turns moving it back and forth between the same
two nodes. The guests have the same devices, and their disks are in the shared directory. Unlike Kvorum, the
script has no cluster configuration to update. Rounds alternate between TLS (``secure``, the default for
users) and no TLS (``insecure``).

While a guest moves, it gets a hundred echo requests a second. Both guests are measured in the same way:

- ``standstill_ms``: the time from QEMU's STOP event at the source to its RESUME event at the target
- ``longest_echo_gap_ms``: the longest time without an answer to the echo requests
- ``frames_ms``: the time from the start of this gap until the first request reaches the target node

``qemu_downtime_ms`` is the downtime that QEMU reports for the bare migration.
"""

from __future__ import annotations

import itertools
import json
import secrets
import shutil
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from figures import median, ratio, show

from kvorum.lab import Lab, plan
from kvorum.lab.demo import BOOT_TIMEOUT_S, SHARED_MOUNT, DemoCluster, Demonstration
from kvorum.lab.demo_watch import EchoWatch
from kvorum.lab.guest.ring import address_of
from kvorum.lab.image import build

SCRIPT = Path(__file__).with_name("bare_qmp.py")
EVENTS = Path(__file__).with_name("events.py")
FRAMES = Path(__file__).with_name("frames.py")
IMAGE = "kvorum-bench.qcow2"
KEYS = "kvorum-bench-keys"
PORT = 60999
TAP = "bench0"
MAC = "52:54:00:6b:fe:01"
CPU = "qemu64,+cx16,+lahf-lm,+popcnt,+pni,+sse4.1,+sse4.2,+ssse3,+aes"
"""The CPU model that our guests get without KVM."""
GENERATION = "38569783-d6e5-4c61-be2d-7a34cc8619f1"
AROUND_S = 1.0
ROUNDS = 4


class Figures:
    """Collects measured times in milliseconds, as one series for each name."""

    def __init__(self) -> None:
        self._series: dict[str, list[float]] = {}

    def add(self, name: str, value_ms: float) -> None:
        """Append a value to the series ``name``."""
        self._series.setdefault(name, []).append(value_ms)

    def quartiles(self, name: str) -> list[float]:
        """Returns the three quartiles of a series."""
        return [round(each, 1) for each in statistics.quantiles(self._series[name])]

    def medians(self) -> dict[str, float]:
        """Returns the median of each series."""
        return {name: median(values) for name, values in self._series.items()}


class Readers:
    """Runs a script on several nodes during the block, and passes each JSON line it prints to ``take``."""

    def __init__(self, stage: DemoCluster, script: Path, arguments: Mapping[str, str]) -> None:
        self._readers = {
            node: stage.lab.popen(
                node,
                ["python3", "-u", f"{SHARED_MOUNT}/{script.name}", argument],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
            )
            for node, argument in arguments.items()
        }

    def take(self, node: str, told: dict[str, Any]) -> None:
        """Record what a node's script has printed."""
        raise NotImplementedError

    def __enter__(self) -> Self:
        for node, reader in self._readers.items():
            threading.Thread(target=self._read, args=(node, reader), daemon=True).start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for reader in self._readers.values():
            reader.kill()
            reader.wait()

    def _read(self, node: str, reader: subprocess.Popen[bytes]) -> None:
        assert reader.stdout is not None
        for line in reader.stdout:
            self.take(node, json.loads(line))


class Standstill(Readers):
    """Measures the guest's pause in each migration, from QEMU's events on both nodes."""

    def __init__(self, stage: DemoCluster, sockets: Mapping[str, str]) -> None:
        super().__init__(stage, EVENTS, sockets)
        self._told: list[tuple[float, str]] = []
        self._resumed = threading.Event()

    def take(self, node: str, told: dict[str, Any]) -> None:
        """Record a STOP or RESUME event."""
        self._told.append((told["at"], told["event"]))
        if told["event"] == "RESUME":
            self._resumed.set()

    def begin(self) -> None:
        """Discards the events of earlier migrations."""
        self._told.clear()
        self._resumed.clear()

    def end_ms(self) -> float:
        """Waits for RESUME, and returns the milliseconds between the first STOP and the next RESUME."""
        if not self._resumed.wait(10):
            sys.exit("the guest did not resume within 10 s of its move")
        stop = min(at for at, event in self._told if event == "STOP")
        return (min(at for at, event in self._told if event == "RESUME" and at > stop) - stop) * 1000


class Frames(Readers):
    """Records when echo requests reach each of two nodes over the guests' network."""

    def __init__(self, stage: DemoCluster, nodes: Sequence[str]) -> None:
        super().__init__(stage, FRAMES, dict.fromkeys(nodes, f"eth{plan.GUEST_NETWORK}"))
        self._seen: list[tuple[float, str, str]] = []

    def take(self, node: str, told: dict[str, Any]) -> None:
        """Record a request."""
        self._seen.append((told["at"], node, told["address"]))

    def gap(self, echo: EchoWatch, address: str, target: str, since: float) -> dict[str, float]:
        """Returns the longest gap in the guest's answers after ``since``, in ms.

        Also returns the time from the start of that gap until a request first reached the node ``target``.
        """
        answers = [at for at in list(echo.arrivals) if at >= since]
        begin, end = max(itertools.pairwise(answers), key=lambda pair: pair[1] - pair[0])
        seen = [at for at, node, to in list(self._seen) if at > begin and (node, to) == (target, address)]
        return {"longest_echo_gap_ms": (end - begin) * 1000, "frames_ms": (min(seen) - begin) * 1000}


class Bare:
    """A test guest that runs under plain QEMU, without Kvorum. It uses the same bridge as Kvorum's guest."""

    def __init__(self, stage: DemoCluster) -> None:
        self._stage = stage
        shutil.copyfile(build(), stage.lab.places.shared / IMAGE)
        for script in (SCRIPT, EVENTS, FRAMES):
            shutil.copyfile(script, stage.lab.places.shared / script.name)
        keys = stage.lab.places.shared / KEYS
        keys.mkdir(exist_ok=True)
        (keys / "keys.psk").write_text(f"qemu:{secrets.token_hex(32)}\n")

    def launch(self, node: str, *more: str) -> None:
        """Start QEMU on a node, in the background. Returns as soon as QEMU's sockets are open."""
        self._stage.run(node, "ip", "tuntap", "add", TAP, "mode", "tap")
        self._stage.run(node, "ip", "link", "set", TAP, "master", "vmbr0", "up")
        drive = f"file={SHARED_MOUNT}/{IMAGE},format=qcow2,if=virtio,cache=none,aio=native"
        self._stage.run(
            node, "qemu-system-x86_64", "-accel", "tcg", "-cpu", CPU, "-m", "256", "-nodefaults",
            "-display", "none", "-daemonize", "-drive", drive,
            "-netdev", f"tap,id=n,ifname={TAP},script=no,downscript=no",
            "-device", f"virtio-net-pci,netdev=n,mac={MAC}",
            "-device", "VGA", "-device", "piix3-usb-uhci", "-device", "usb-tablet",
            "-device", "virtio-balloon-pci,free-page-reporting=on", "-device", "virtio-serial-pci",
            "-chardev", f"socket,id=qga,path={self.socket(node)}.qga,server=on,wait=off",
            "-device", "virtserialport,chardev=qga,name=org.qemu.guest_agent.0",
            "-chardev", f"socket,id=serial,path={self.socket(node)}.serial,server=on,wait=off",
            "-serial", "chardev:serial", "-device", f"vmgenid,guid={GENERATION}",
            "-qmp", f"unix:{self.socket(node)},server=on,wait=off",
            "-qmp", f"unix:{self.socket(node)}.mon,server=on,wait=off", *more,
        )  # fmt: skip

    def migrate(self, source: str, target: str, *, tls: bool) -> dict[str, float]:
        """Migrates the guest. Returns the total time and the downtime that QEMU reports, in ms.

        The total time includes starting QEMU on the target.
        """
        began = time.monotonic()
        keys = f"{SHARED_MOUNT}/{KEYS}"
        secured = ["-object", f"tls-creds-psk,id=in,endpoint=server,dir={keys}",
                   "-global", "migration.tls-creds=in"] if tls else []  # fmt: skip
        self.launch(target, *secured, "-incoming", f"tcp:0.0.0.0:{PORT}")
        number = int(target.lstrip("n"))
        uri = f"tcp:{plan.address(plan.LINKS[0], number)}:{PORT}"
        words = [uri, keys] if tls else [uri]
        told: dict[str, float] = json.loads(self._qmp(source, "migrate", *words))
        wall_ms = (time.monotonic() - began) * 1000
        self._qmp(source, "quit")
        self._stage.run(source, "ip", "link", "delete", TAP)
        return {"total_ms": wall_ms, "qemu_downtime_ms": told["downtime_ms"]}

    def quit(self, node: str) -> None:
        """Ends QEMU and removes the files."""
        self._qmp(node, "quit")
        self._stage.run(node, "ip", "link", "delete", TAP)
        shutil.rmtree(self._stage.lab.places.shared / KEYS, ignore_errors=True)
        for name in (IMAGE, SCRIPT.name, EVENTS.name, FRAMES.name):
            (self._stage.lab.places.shared / name).unlink(missing_ok=True)

    def _qmp(self, node: str, *words: str) -> str:
        return self._stage.run(node, "python3", f"{SHARED_MOUNT}/{SCRIPT.name}", self.socket(node), *words)

    @staticmethod
    def socket(node: str) -> str:
        return f"/run/kvorum-bench-{node}.qmp"


def main(rounds: str = str(ROUNDS)) -> None:
    """Move both guests back and forth ``rounds`` times and print the medians."""
    stage = DemoCluster(Lab())
    stage.form_cluster()
    stage.add_shared_storage()
    stage.add_guest_route()
    here, there = stage.nodes[:2]
    measured = {kind: {"ours": Figures(), "baseline": Figures()} for kind in ("secure", "insecure")}
    with ExitStack() as stack:
        guest = Demonstration.create(stage)
        place = {"ours": here, "baseline": here}
        stack.callback(lambda: guest.remove(place["ours"]))
        baseline = Bare(stage)
        baseline.launch(here)
        stack.callback(lambda: baseline.quit(place["baseline"]))
        stage.run(here, "qm", "start", str(guest.vmid))
        pair = (here, there)
        of_bare = stack.enter_context(
            Standstill(stage, {node: f"{baseline.socket(node)}.mon" for node in pair})
        )
        of_ours = stack.enter_context(Standstill(stage, dict.fromkeys(pair, guest.monitor)))
        frames = stack.enter_context(Frames(stage, pair))

        def move_ours(source: str, target: str, *, tls: bool) -> dict[str, float]:
            began, kind = time.monotonic(), "secure" if tls else "insecure"
            stage.run(
                source, "qm", "migrate", str(guest.vmid), target, "--online", "1", "--migration_type", kind
            )
            return {"total_ms": (time.monotonic() - began) * 1000}

        movers = {
            "baseline": (baseline.migrate, address_of(MAC), of_bare),
            "ours": (move_ours, guest.address, of_ours),
        }
        for kind in (*measured,) * int(rounds):
            for source, target in ((here, there), (there, here)):
                for side, (move, address, standstill) in movers.items():
                    # The other guest gets no requests meanwhile: answering them takes a third of a processor.
                    with EchoWatch(stage.lab, address) as echo:
                        if not echo.first_answer.wait(BOOT_TIMEOUT_S):
                            sys.exit(f"the guest at {address} did not answer within {BOOT_TIMEOUT_S:g} s")
                        time.sleep(AROUND_S)
                        standstill.begin()
                        since = time.monotonic()
                        found = move(source, target, tls=kind == "secure")
                        place[side] = target
                        found["standstill_ms"] = standstill.end_ms()
                        time.sleep(AROUND_S)
                        for name, value in (found | frames.gap(echo, address, target, since)).items():
                            measured[kind][side].add(name, value)
    shown = {}
    for kind, sides in measured.items():
        ours, bare = sides["ours"].medians(), sides["baseline"].medians()
        more = {name: ratio(ours[name], bare[name]) for name in bare if name in ours}
        shown[kind] = {"ours": ours, "baseline": bare, "ratio": more}
        shown[kind]["gap_quartiles"] = {
            side: figures.quartiles("longest_echo_gap_ms") for side, figures in sides.items()
        }
    show("migration", unit="ms", rounds=int(rounds) * 2, **shown)


if __name__ == "__main__":
    main(*sys.argv[1:])
