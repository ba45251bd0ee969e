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

from kvorum.devtools.lab import Lab, plan
from kvorum.devtools.lab.demo import BOOT_TIMEOUT_S, SHARED_MOUNT, DemoCluster, Demonstration
from kvorum.devtools.lab.demo_watch import EchoWatch
from kvorum.devtools.lab.guest.ring import address_of
from kvorum.devtools.lab.image import build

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
MARGIN_S = 1.0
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
        return [round(value, 1) for value in statistics.quantiles(self._series[name])]

    def medians(self) -> dict[str, float]:
        """Returns the median of each series."""
        return {name: median(values) for name, values in self._series.items()}


class Readers:
    """Runs a script on several nodes during the block, and passes each line of JSON to ``on_report``."""

    def __init__(self, cluster: DemoCluster, script: Path, arguments: Mapping[str, str]) -> None:
        self._readers = {
            node: cluster.lab.popen(
                node,
                ["python3", "-u", f"{SHARED_MOUNT}/{script.name}", argument],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
            )
            for node, argument in arguments.items()
        }

    def on_report(self, node: str, report: dict[str, Any]) -> None:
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
            self.on_report(node, json.loads(line))


class Standstill(Readers):
    """Measures the guest's pause in each migration, from QEMU's events on both nodes."""

    def __init__(self, cluster: DemoCluster, sockets: Mapping[str, str]) -> None:
        super().__init__(cluster, EVENTS, sockets)
        self._events: list[tuple[float, str]] = []
        self._resumed = threading.Event()

    def on_report(self, node: str, report: dict[str, Any]) -> None:
        """Record a STOP or RESUME event."""
        self._events.append((report["at"], report["event"]))
        if report["event"] == "RESUME":
            self._resumed.set()

    def begin(self) -> None:
        """Discards the events of earlier migrations."""
        self._events.clear()
        self._resumed.clear()

    def end_ms(self) -> float:
        """Waits for RESUME, and returns the milliseconds between the first STOP and the next RESUME."""
        if not self._resumed.wait(10):
            sys.exit("the guest did not resume within 10 s of its move")
        stop = min(at for at, event in self._events if event == "STOP")
        return (min(at for at, event in self._events if event == "RESUME" and at > stop) - stop) * 1000


class Frames(Readers):
    """Records when echo requests reach each of two nodes over the guests' network."""

    def __init__(self, cluster: DemoCluster, nodes: Sequence[str]) -> None:
        super().__init__(cluster, FRAMES, dict.fromkeys(nodes, f"eth{plan.GUEST_NETWORK}"))
        self._requests: list[tuple[float, str, str]] = []

    def on_report(self, node: str, report: dict[str, Any]) -> None:
        """Record a request."""
        self._requests.append((report["at"], node, report["address"]))

    def gap(self, echo: EchoWatch, address: str, target: str, since: float) -> dict[str, float]:
        """Returns the longest gap in the guest's answers after ``since``, in ms.

        Also returns the time from the start of that gap until a request first reached the node ``target``.
        """
        answers = [at for at in list(echo.arrivals) if at >= since]
        begin, end = max(itertools.pairwise(answers), key=lambda pair: pair[1] - pair[0])
        seen = [at for at, node, to in list(self._requests) if at > begin and (node, to) == (target, address)]
        return {"longest_echo_gap_ms": (end - begin) * 1000, "frames_ms": (min(seen) - begin) * 1000}


class Bare:
    """A test guest that runs under plain QEMU, without Kvorum. It uses the same bridge as Kvorum's guest."""

    def __init__(self, cluster: DemoCluster) -> None:
        self._stage = cluster
        shutil.copyfile(build(), cluster.lab.places.shared / IMAGE)
        for script in (SCRIPT, EVENTS, FRAMES):
            shutil.copyfile(script, cluster.lab.places.shared / script.name)
        keys = cluster.lab.places.shared / KEYS
        keys.mkdir(exist_ok=True)
        (keys / "keys.psk").write_text(f"qemu:{secrets.token_hex(32)}\n")

    def launch(self, node: str, *options: str) -> None:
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
            "-qmp", f"unix:{self.socket(node)}.mon,server=on,wait=off", *options,
        )  # fmt: skip

    def migrate(self, source: str, target: str, *, tls: bool) -> dict[str, float]:
        """Migrates the guest. Returns the total time and the downtime that QEMU reports, in ms.

        The total time includes starting QEMU on the target.
        """
        began = time.monotonic()
        keys = f"{SHARED_MOUNT}/{KEYS}"
        tls_options = ["-object", f"tls-creds-psk,id=in,endpoint=server,dir={keys}",
                   "-global", "migration.tls-creds=in"] if tls else []  # fmt: skip
        self.launch(target, *tls_options, "-incoming", f"tcp:0.0.0.0:{PORT}")
        number = int(target.lstrip("n"))
        uri = f"tcp:{plan.address(plan.LINKS[0], number)}:{PORT}"
        words = [uri, keys] if tls else [uri]
        report: dict[str, float] = json.loads(self._qmp(source, "migrate", *words))
        wall_ms = (time.monotonic() - began) * 1000
        self._qmp(source, "quit")
        self._stage.run(source, "ip", "link", "delete", TAP)
        return {"total_ms": wall_ms, "qemu_downtime_ms": report["downtime_ms"]}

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
    cluster = DemoCluster(Lab())
    cluster.form_cluster()
    cluster.add_shared_storage()
    cluster.add_guest_route()
    first, second = cluster.nodes[:2]
    measured = {kind: {"ours": Figures(), "baseline": Figures()} for kind in ("secure", "insecure")}
    with ExitStack() as stack:
        guest = Demonstration.create(cluster)
        location = {"ours": first, "baseline": first}
        stack.callback(lambda: guest.remove(location["ours"]))
        baseline = Bare(cluster)
        baseline.launch(first)
        stack.callback(lambda: baseline.quit(location["baseline"]))
        cluster.run(first, "qm", "start", str(guest.vmid))
        pair = (first, second)
        bare_standstill = stack.enter_context(
            Standstill(cluster, {node: f"{baseline.socket(node)}.mon" for node in pair})
        )
        our_standstill = stack.enter_context(Standstill(cluster, dict.fromkeys(pair, guest.monitor)))
        frames = stack.enter_context(Frames(cluster, pair))

        def move_ours(source: str, target: str, *, tls: bool) -> dict[str, float]:
            began, kind = time.monotonic(), "secure" if tls else "insecure"
            cluster.run(
                source, "qm", "migrate", str(guest.vmid), target, "--online", "1", "--migration_type", kind
            )
            return {"total_ms": (time.monotonic() - began) * 1000}

        movers = {
            "baseline": (baseline.migrate, address_of(MAC), bare_standstill),
            "ours": (move_ours, guest.address, our_standstill),
        }
        for kind in (*measured,) * int(rounds):
            for source, target in ((first, second), (second, first)):
                for side, (move, address, standstill) in movers.items():
                    # The other guest gets no requests meanwhile: answering them takes a third of a processor.
                    with EchoWatch(cluster.lab, address) as echo:
                        if not echo.first_answer.wait(BOOT_TIMEOUT_S):
                            sys.exit(f"the guest at {address} did not answer within {BOOT_TIMEOUT_S:g} s")
                        time.sleep(MARGIN_S)
                        standstill.begin()
                        since = time.monotonic()
                        result = move(source, target, tls=kind == "secure")
                        location[side] = target
                        result["standstill_ms"] = standstill.end_ms()
                        time.sleep(MARGIN_S)
                        for name, value in (result | frames.gap(echo, address, target, since)).items():
                            measured[kind][side].add(name, value)
    summary = {}
    for kind, sides in measured.items():
        ours, bare = sides["ours"].medians(), sides["baseline"].medians()
        ratios = {name: ratio(ours[name], bare[name]) for name in bare if name in ours}
        summary[kind] = {"ours": ours, "baseline": bare, "ratio": ratios}
        summary[kind]["gap_quartiles"] = {
            side: figures.quartiles("longest_echo_gap_ms") for side, figures in sides.items()
        }
    show("migration", unit="ms", rounds=int(rounds) * 2, **summary)


if __name__ == "__main__":
    main(*sys.argv[1:])
