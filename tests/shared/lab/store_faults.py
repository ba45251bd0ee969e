"""Plans a random sequence of faults from a seed, and injects the faults into a lab cluster.

Planning does no I/O. A plan guarantees that each step is possible when it is due. For example, a machine that
is off or frozen gets no command and no second power cut. No fault lasts longer than ``LONGEST_S``, and all
faults have ended after the last step.
"""

from __future__ import annotations

import random
import shlex
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from kvorum.core.errors import KvorumError
from kvorum.devtools.lab import Lab

DAEMONS = ("corosync", "pve-cluster", "pvedaemon", "pveproxy")
LONGEST_S = 15.0
_CALM_EVERY_S = 60.0
_CALM_S = 8.0
_ENDS = {"cut": "power", "freeze": "thaw", "fill": "free", "kill": "start"}
"""Maps each lasting fault to the step that ends it.

A kill lasts only if it hits Corosync, because systemd restarts the other daemons.
"""
_WEIGHTS = {"cut": 4, "freeze": 4, "partition": 5, "loss": 2, "kill": 6, "fill": 2}
_BLACKOUT = 0.4
"""The share of power cuts that hit all nodes at once."""
_BOOT_S = 10.0
"""Roughly the boot time on a busy machine. A booting node gets no steps, because they would run late."""
_COMMAND_S = 30.0

BALLAST = "/var/lib/pve-cluster/ballast"
_FILL = f"""
! dd if=/dev/zero of={BALLAST} bs=1M 2>/tmp/filled && ! dd if=/dev/zero bs=4k >> {BALLAST} 2>>/tmp/filled
grep -c 'No space left' /tmp/filled | grep -qx 2 || {{ cat /tmp/filled >&2; exit 1; }}
"""


@dataclass(frozen=True, slots=True)
class Step:
    """One command to the lab, due ``at_s`` seconds after the start of the sequence."""

    at_s: float
    fault: str
    """cut, power, freeze, thaw, fill, free, kill, start, partition, loss or heal."""
    node: str = ""
    target: str = ""
    """For a partition, its sides. For ``kill`` and ``start``, the daemon's name."""
    link: int | None = None
    percent: float = 0.0

    def __str__(self) -> str:
        words = [self.fault, self.node, self.target, f"{self.percent:g} %" if self.percent else ""]
        words.append("" if self.link is None else f"link {self.link}")
        return f"{self.at_s:6.1f} s  " + " ".join(word for word in words if word)


# --- planning ------------------------------------------------------------------------------------------


def plan(seed: int, seconds: float, nodes: Sequence[str]) -> tuple[Step, ...]:
    """Returns the steps for a seed, deterministically. All faults have ended after ``seconds``."""
    return tuple(_Planner(seed, seconds, nodes).walk())


class _Planner:
    def __init__(self, seed: int, seconds: float, nodes: Sequence[str]) -> None:
        self._random = random.Random(seed)
        self._seconds = seconds
        self._nodes = tuple(nodes)
        self._end_steps: dict[tuple[str, str], Step] = {}
        """Maps (node, fault) to the step that ends the fault. Network faults use the key ("", "heal")."""
        self._boots_until = dict.fromkeys(nodes, 0.0)

    def walk(self) -> Iterator[Step]:
        now, calm_at = 0.0, _CALM_EVERY_S
        while now < self._seconds:
            yield from self._due(now)
            if now >= calm_at:
                yield from self._due(float("inf"), latest=now)
                calm_at = now + _CALM_EVERY_S
                now += _CALM_S
            else:
                yield from self._start_fault(now)
            now = round(now + self._random.uniform(0.3, 4.0), 1)
        yield from self._due(float("inf"), latest=self._seconds)

    def _due(self, now: float, latest: float | None = None) -> Iterator[Step]:
        """Yields the step that ends a fault, for each fault whose time is up."""
        for name, end in sorted(self._end_steps.items(), key=lambda item: item[1].at_s):
            if end.at_s <= now:
                del self._end_steps[name]
                at = round(end.at_s if latest is None else min(end.at_s, latest), 1)
                if end.fault == "power":
                    self._boots_until[end.node] = at + _BOOT_S
                yield replace(end, at_s=at)

    def _start_fault(self, now: float) -> Iterator[Step]:
        fault = self._random.choices(list(_WEIGHTS), list(_WEIGHTS.values()))[0]
        ends_at = now + min(
            self._random.choice((1.0, 5.0, LONGEST_S)) * self._random.uniform(0.3, 1), LONGEST_S
        )
        if fault in ("partition", "loss"):
            self._end_steps.setdefault(("", "heal"), Step(ends_at, "heal"))
            yield self._partition(now) if fault == "partition" else self._loss(now)
            return
        if fault == "cut" and self._random.random() < _BLACKOUT:
            if not any(self._is_down(node, now) for node in self._nodes):
                for node in self._nodes:  # this loses everything that was only in memory
                    yield self._cut(node, now, ends_at)
            return
        node = self._random.choice(self._nodes)
        active = {kind for name, kind in self._end_steps if name == node}
        if self._is_down(node, now) or fault in active or (fault == "freeze" and active):
            return
        if fault == "cut":
            yield self._cut(node, now, ends_at)
            return
        target = self._random.choice(DAEMONS) if fault == "kill" else ""
        if fault != "kill" or target == "corosync":
            self._end_steps[node, fault] = Step(ends_at, _ENDS[fault], node, target)
        yield Step(now, fault, node, target)

    def _is_down(self, node: str, now: float) -> bool:
        """Returns whether the node is off, frozen or booting."""
        away = any((node, fault) in self._end_steps for fault in ("cut", "freeze"))
        return away or now < self._boots_until[node]

    def _cut(self, node: str, now: float, ends_at: float) -> Step:
        for name in [name for name in self._end_steps if name[0] == node]:
            # These faults end with the power cut. A boot starts Corosync, and the file that filled the disk
            # was never synced.
            del self._end_steps[name]
        self._end_steps[node, "cut"] = Step(ends_at, "power", node)
        return Step(now, "cut", node)

    def _partition(self, now: float) -> Step:
        side = self._random.sample(self._nodes, self._random.randint(1, len(self._nodes) - 1))
        others = [node for node in self._nodes if node not in side]
        sides = self._random.choice(("|", "|", ">")).join(",".join(sorted(s)) for s in (side, others))
        if self._random.random() < 0.2:
            sides = "|".join(self._nodes)
        return Step(now, "partition", target=sides, link=self._random.choice((None, None, 0, 1)))

    def _loss(self, now: float) -> Step:
        percent, link = self._random.choice((2, 10, 30, 60)), self._random.choice((None, 0, 1))
        return Step(now, "loss", link=link, percent=percent)


# --- carrying out --------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class StepResult:
    """The timing of an executed step, and the lab's error if it failed."""

    step: Step
    began_s: float
    took_s: float
    failure: str = ""

    def __str__(self) -> str:
        failed = f"  FAILED: {self.failure}" if self.failure else ""
        return f"{self.step}  (at {self.began_s:.1f} s, took {self.took_s:.1f} s){failed}"


def carry_out(lab: Lab, steps: Sequence[Step], after: Callable[[Step], None]) -> list[StepResult]:
    """Runs each step when it is due, and calls ``after`` when it has succeeded.

    Each node and the network have their own thread, so a slow boot does not delay the others.
    """
    start = time.monotonic()
    by_node: dict[str, list[Step]] = {}
    for step in steps:
        by_node.setdefault(step.node, []).append(step)

    def run_node(node_steps: Sequence[Step]) -> list[StepResult]:
        records = []
        for step in node_steps:
            time.sleep(max(0.0, start + step.at_s - time.monotonic()))
            started_at, failure = time.monotonic(), ""
            try:
                _run_step(lab, step)
                after(step)
            except KvorumError as error:
                failure = str(error)
            records.append(StepResult(step, started_at - start, time.monotonic() - started_at, failure))
        return records

    with ThreadPoolExecutor(len(by_node)) as pool:
        records = [record for batch in pool.map(run_node, by_node.values()) for record in batch]
    return sorted(records, key=lambda record: record.began_s)


def _run_step(lab: Lab, step: Step) -> None:
    match step.fault:
        case "partition":
            lab.partition(step.target, step.link)
        case "loss":
            lab.loss(step.percent, step.link)
        case "heal":
            lab.heal()
        case "cut" | "power" | "freeze" | "thaw":
            getattr(lab, step.fault)(step.node)
        case "kill":
            unit = shlex.quote(step.target)  # without reset-failed, systemd's restart delay grows
            script = (
                f"systemctl reset-failed {unit}; systemctl kill --signal=KILL --kill-whom=main {unit} || true"
            )
            _run_script(lab, step.node, script)
        case "start":
            _run_script(lab, step.node, f"systemctl start --no-block {shlex.quote(step.target)}")
        case "fill":
            _run_script(lab, step.node, _FILL)
        case "free":
            _run_script(lab, step.node, f"rm -f {BALLAST}")
        case _:
            raise ValueError(f"'{step.fault}' is not a fault of this walk")


def _run_script(lab: Lab, node: str, script: str) -> None:
    lab.exec(node, ["bash", "-c", script], timeout_s=_COMMAND_S, check=True)
