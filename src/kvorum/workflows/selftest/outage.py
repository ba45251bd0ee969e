"""Cuts this node off its networks for a while, and notes when the kernel freezes and thaws the test VMs.

The rules match a set of nftables whose elements expire. So the kernel ends the outage, also if every daemon
has died. The node keeps the notes itself, because no other node can ask it meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Collection
from pathlib import Path

from msgspec.structs import replace

from kvorum.core import programs
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import until
from kvorum.guests.qemu.host_resources import scope_of
from kvorum.workflows.selftest.steps import Course, OutageNotes

ANSWER_S = 1.0
"""The outage begins this long after its request, so that the answer still gets out."""
MAX_S = 600
_LOOK_S, _NFT_S = 0.1, 20.0
_TABLE = "inet kvorum-selftest"
_DELETE = f"table {_TABLE}\ndelete table {_TABLE}\n"


def rules(seconds: int) -> str:
    """Returns the script that drops all IP packets for some seconds, except local ones and those of SSH."""
    expiry = f"timeout {min(seconds, MAX_S):d}s"
    chains = (
        f"""  chain {hook} {{
    type filter hook {hook} priority -900
    {card} lo accept
    tcp {port} 22 accept
    icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert, nd-router-advert }} accept
    meta nfproto @cut drop
  }}
"""
        for hook, card, port in (("input", "iif", "dport"), ("output", "oif", "sport"))
    )
    cut = f"  set cut {{ type nf_proto; flags timeout; elements = {{ ipv4 {expiry}, ipv6 {expiry} }}; }}\n"
    return f"{_DELETE}table {_TABLE} {{\n{cut}{''.join(chains)}}}\n"


async def _nft(script: str, *options: str) -> None:
    result = await programs.run(["nft", *options, "-f", "-"], _NFT_S, script.encode())
    if result.status:
        raise KvorumError(f"nftables refuses the self-test's rules: {result.stderr.decode(errors='replace')}")


class Outage:
    """This node's outage in one self-test. The file ``sign`` exists as long as the rules may."""

    def __init__(self, sign: Path) -> None:
        self._sign = sign
        self._task: asyncio.Task[None] | None = None
        self._notes = OutageNotes()

    async def begin(self, seconds: int, vmids: Collection[int]) -> None:
        """Let the outage begin soon. Raises ``KvorumError`` or ``OSError`` if it can't."""
        await _nft(rules(seconds), "--check")
        await asyncio.to_thread(self._sign.touch)
        self._task = asyncio.create_task(self._cut(seconds, vmids), name="self-test: outage")

    def notes(self) -> OutageNotes:
        """Returns what has happened so far. Raises ``KvorumError`` if nothing is being noted."""
        if self._task is None:
            raise KvorumError("pvedaemon has restarted during the outage; repeat the self-test")
        if self._task.done():
            self._task.result()
        return self._notes

    async def end(self) -> None:
        """Remove the rules, also those of the daemon's previous run."""
        if task := self._task:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        if await asyncio.to_thread(self._sign.exists):
            with contextlib.suppress(KvorumError, OSError):  # expired rules do no harm
                await _nft(_DELETE)
            await asyncio.to_thread(self._sign.unlink)

    async def _cut(self, seconds: int, vmids: Collection[int]) -> None:
        due_at = time.monotonic() + ANSWER_S
        await until(lambda: time.monotonic() >= due_at, every_s=_LOOK_S)
        began = time.monotonic()
        await _nft(rules(seconds))
        courses = dict.fromkeys(vmids, Course())
        self._notes = OutageNotes(began, began + min(seconds, MAX_S), courses)

        def have_ended() -> bool:
            for vmid, course in courses.items():
                courses[vmid] = noted(course, _events(vmid), time.monotonic())
            return all(course.ended_at is not None for course in courses.values())

        await until(have_ended, every_s=_LOOK_S)


def _events(vmid: int) -> str:
    with contextlib.suppress(OSError):
        return (scope_of(vmid).path / "cgroup.events").read_text()
    return ""


def noted(course: Course, events: str, now: float) -> Course:
    """Returns a VM's course after a look at its file cgroup.events. Only the first pause counts."""
    if course.ended_at is not None:
        return course
    if "populated 1" not in events:
        return replace(course, ended_at=now)
    if "frozen 1" in events:
        return course if course.paused_at is not None else replace(course, paused_at=now)
    is_thawed = course.paused_at is not None and course.thawed_at is None
    return replace(course, thawed_at=now) if is_thawed else course
