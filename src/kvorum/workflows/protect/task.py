"""Runs the task "Protect": takes each guest through its replica, HA and backups.

A node copies one guest at a time, and the nodes work side by side. A guest's failure ends the work for that
guest only. Each part is planned again right before it begins, because a copy can take hours.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, cast

import msgspec

from kvorum.api.declaration import Context, Peers, TaskLog, Work, on_behalf_of, plain
from kvorum.api.tasks.remote import Report, ask_patiently
from kvorum.backup.options import AUTO
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.core.reconciler import until
from kvorum.core.task_lines import detail, result
from kvorum.ha.status.reports import CRM, LRM
from kvorum.monitoring.verdict import wording
from kvorum.monitoring.verdict.codes import Code, Level
from kvorum.monitoring.verdict.rows import VerdictRow
from kvorum.monitoring.verdict.verdict import worst
from kvorum.workflows.protect.budget import NEWEST
from kvorum.workflows.protect.model import (
    CLOSED_BY_BACKUP,
    PARTS,
    RESTIC_SUFFIX,
    Choices,
    GuestPlan,
    Part,
    Plan,
    Step,
)
from kvorum.workflows.protect.planning import NODE_PATH, nodes_without_ha, plan_for, verdicts_of
from kvorum.workflows.protect.steps import Taken

TYPE = "protect"
STEP_S = 100.0
HA_REPORT_S = 60.0
VERDICT_S = 15.0
"""How long the nodes may take to publish what the task has done."""
_COPIES = ("replicate", "back-up", "test")
_EXPECTED = ("alone", "template")
"""The obstacles that are no fault, unless the caller has asked for the part."""
_NAMES: Mapping[Part, str] = {"replica": "replica", "ha": "HA", "backup": "backup"}


def check(plan: Plan, choices: Choices) -> None:
    """Raise ``KvorumError`` if the task must not begin. Does no I/O."""
    is_idle = not any(guest.steps() for guest in plan.guests)
    for guest in plan.guests:
        for part in PARTS:
            obstacle = guest.part(part).obstacle
            if obstacle is not None and obstacle.code == "right" and choices.wanted.get(part, is_idle):
                raise PermissionDenied(obstacle.message)


def _unmet(guest: GuestPlan, choices: Choices) -> str:
    """Returns why a guest gets no part at all, or not one that the caller has asked for. Else ""."""
    parts = {name: guest.part(name) for name in PARTS if choices.wanted.get(name, True)}
    lacking = {name: part for name, part in parts.items() if part.state in ("blocked", "broken", "offered")}
    is_waived = all(part.obstacle and part.obstacle.code in _EXPECTED for part in lacking.values())
    if is_waived or any(part.state in ("done", "chosen") for part in parts.values()):
        lacking = {name: part for name, part in lacking.items() if name in choices.wanted}
    if guest.steps():  # they may mend a part that is broken
        lacking = {name: part for name, part in lacking.items() if part.state != "broken"}
    return "; ".join(_why_not(guest, name) for name in lacking)


def _why_not(guest: GuestPlan, name: Part) -> str:
    """Says why a part is blocked, broken or only offered."""
    part, start = guest.part(name), f"no {_NAMES[name]}"
    if part.obstacle is not None:
        return f"{start}: {part.obstacle.message}"
    if part.state == "broken":
        return f"{start} that works now; 'pvecm protection {guest.vmid}' says why"
    reason = part.warnings[0].message if name == "ha" else "its replication job is disabled"
    return f"{start}: {reason}; '--{name} 1' sets it up anyway"


def _settings(guest: GuestPlan) -> dict[str, str]:
    return {key: value for step in guest.steps() for key, value in step.settings.items()}


class Protecting:
    """One run of the task."""

    def __init__(self, ctx: Context, plan: Plan, choices: Choices) -> None:
        self._ctx, self._plan, self._choices = ctx, plan, choices
        self._peers = ctx.service(Peers)
        self._copies = sum(step.kind in _COPIES for guest in plan.guests for step in guest.steps())
        self._copied: dict[tuple[int, str], float] = {}
        """The progress of each copy from 0 to 1, by the guest and the step's kind."""
        self._failures: dict[str, KvorumError] = {}
        self._preparing = asyncio.Lock()
        """Held from a part's plan until its copy begins. Guests share a backup job and HA's services."""

    def work(self) -> Work:
        """Returns the task. Its id is the guest's, if it has only one."""
        guests = self._plan.guests
        return Work(TYPE, str(guests[0].vmid) if len(guests) == 1 else "", self._run)

    async def _run(self, log: TaskLog) -> None:
        self._announce(log)
        by_node: dict[str, list[GuestPlan]] = {}
        for guest in self._plan.guests:
            by_node.setdefault(guest.node, []).append(guest)
        async with asyncio.TaskGroup() as group:
            for guests in by_node.values():
                group.create_task(self._protect_each(guests, log))
        if not self._failures:
            schedules = (s for guest in self._plan.guests for s in guest.steps() if s.kind == "schedule")
            if any(step.job is None and "settings" in step.settings for step in schedules):
                log.line(
                    "the job also saves the cluster's settings; keep their key elsewhere (pvecm settings key)"
                )
            await self._log_verdict(log)
            self._require_parts()
            return
        (label, first), *others = self._failures.items()
        again = "the earlier steps stay done, and another run does the rest"
        if others:
            raise KvorumError(f"{', '.join(self._failures)} failed, as the log says; {again}")
        raise KvorumError(f"{label}: {first}; {again}").with_cause(first.cause)

    def _require_parts(self) -> None:
        unmet = {guest.label: why for guest in self._plan.guests if (why := _unmet(guest, self._choices))}
        if len(unmet) > 1:
            raise KvorumError(f"{', '.join(unmet)} could not be protected, as the log says")
        for label, why in unmet.items():
            raise KvorumError(f"{label}: {why}")

    async def _log_verdict(self, log: TaskLog) -> None:
        steps = {guest.vmid: guest.steps() for guest in self._plan.guests}
        rows: list[VerdictRow] = []

        async def is_settled() -> bool:
            rows[:] = await verdicts_of(self._ctx, list(steps))
            return all(self._shows(row, step) for row in rows for step in steps[row["vmid"]])

        with contextlib.suppress(TimeoutError):
            await until(is_settled, every_s=0.5, within_s=VERDICT_S)
        *lines, total = wording.brief(cast(list[dict[str, Any]], plain(rows))).splitlines()
        for line in lines:
            log.line(line)
        log.line(result(total.removesuffix(" All is well.")))  # other guests were not judged

    def _shows(self, row: VerdictRow, step: Step) -> bool:
        """Returns whether a verdict knows the outcome of a step."""
        match step.kind:
            case "manage":
                return worst(row["ha"][:1]) is Level.FINE
            case "back-up":
                state = row["backup"][0]
                is_listed = state.code is Code.BACKUP_OK and len(state.places or ()) >= len(step.holders)
                is_listed &= not any(each.code in CLOSED_BY_BACKUP for each in row["backup"])
                return is_listed or state.code is Code.BACKUP_TEST_FAILED
            case "test":
                return "test" in row and row["test"].code is not Code.TEST_NONE
        return True

    def _announce(self, log: TaskLog) -> None:
        """Log what the guests don't get, and what is unsafe about the rest."""
        wanted, cautions = self._choices.wanted, Counter[str]()
        for guest in self._plan.guests:
            for name in (name for name in PARTS if wanted.get(name, True)):
                part = guest.part(name)
                is_expected = part.obstacle and part.obstacle.code in _EXPECTED and name not in wanted
                # A step of another part may mend one that is broken.
                if part.state in ("blocked", "offered") or (part.state == "broken" and not guest.steps()):
                    (log.line if is_expected else log.warn)(f"{guest.label}: {_why_not(guest, name)}")
                for each in part.warnings if part.state == "chosen" else ():
                    is_own = name == "replica" or each.shortage  # these differ from guest to guest
                    cautions[f"{guest.label}: {each.message}" if is_own else each.message] += 1
            if not (guest.steps() or _unmet(guest, self._choices)):
                log.line(f"{guest.label}: nothing to do")
        for message in cautions:
            log.line(f"note: {message}")
        for storage in sorted({space.storage for space in self._plan.space if not space.fits}):
            log.warn(f"storage '{storage}' may be too small for all backups that the job keeps")

    async def _protect_each(self, guests: Sequence[GuestPlan], log: TaskLog) -> None:
        tests: list[tuple[GuestPlan, Step]] = []
        for guest in guests:
            try:
                if guest.onboot is not None:
                    await self._take(guest, guest.onboot, log)
                for part in (part for part in PARTS if guest.part(part).state == "chosen"):
                    tests += [(guest, step) for step in await self._set_up(guest, part, log)]
            except KvorumError as error:
                self._failures[guest.label] = error
                log.line(f"ERROR: {guest.label}: {error}")
        for guest, step in tests:  # a test protects nothing, and takes as long as a restore
            await self._take(guest, step, log)
        for guest in guests:
            if guest.steps() and guest.label not in self._failures:
                log.line(detail(f"{guest.label}: all steps are done"))

    async def _set_up(self, guest: GuestPlan, part: Part, log: TaskLog) -> list[Step]:
        """Take a part's steps, except for its tests. Returns those."""
        async with self._preparing:
            steps = await self._steps_now(guest, part)
            if steps and steps[0].kind == "add-storage":
                await self._take(guest, steps[0], log)
                steps = await self._steps_now(guest, part)  # the storage's folder may have had backups
            for step in (step for step in steps if step.kind not in _COPIES):
                await self._take(guest, step, log)
        for step in (step for step in steps if step.kind in _COPIES and step.kind != "test"):
            await self._take(guest, step, log)
        return [step for step in steps if step.kind == "test"]

    async def _steps_now(self, guest: GuestPlan, part: Part) -> list[Step]:
        """Returns the steps that a part still needs, with the first plan's nodes, storage and rules."""
        settings, kinds = _settings(guest), {step.kind for step in guest.steps()}
        storage, adds = settings.get("storage", ""), "add-storage" in kinds
        second = settings.get("second-node", AUTO)
        choices = replace(
            self._choices, wanted={name: name == part for name in PARTS}, is_settled=True,
            target=settings.get("target", ""), prune_points=settings.get("prune-points", NEWEST),
            storage=storage.removesuffix(RESTIC_SUFFIX) if adds else storage, is_incremental=adds,
            retention=settings.get("prune-backups", ""), second_node="" if second == AUTO else second,
            tests="test" in kinds or "restore-test" in settings, restarts="restart" in kinds,
        )  # fmt: skip
        plan = await plan_for(self._ctx, [guest.vmid], choices)
        check(plan, choices)
        now = plan.guests[0].part(part)
        if now.obstacle is not None:
            raise KvorumError(f"no {_NAMES[part]}: {now.obstacle.message}")
        # The retention was chosen for incremental backups.
        if full := [each.message for each in now.warnings if each.code.startswith("full-by-")]:
            raise KvorumError(f"no {_NAMES[part]}: the plan has changed, so that {full[0]}")
        return now.steps

    async def _take(self, guest: GuestPlan, step: Step, log: TaskLog) -> None:
        log.line(f"{guest.label}: {step.text}")
        self._show(guest, step, 0.0, log)
        try:
            for node in step.nodes or [self._ctx.store.node]:
                for warning in await self._take_on(node, guest, step, log):
                    log.warn(f"{guest.label}: {warning}")
            if step.kind == "enable-ha":
                await self._until_ha_runs()
        except KvorumError as error:
            if step.kind == "onboot":  # the guest's data is still worth protecting
                log.warn(f"{guest.label}: can't {step.text}: {error}")
            elif step.kind == "test":
                # All is set up, so another run would have nothing to do. The page knows these words.
                log.warn(f"{guest.label}: the backup has not passed a test: {error}")
            else:
                raise KvorumError(f"can't {step.text}: {error}").with_cause(error.cause) from error
        self._show(guest, step, 1.0, log)

    async def _take_on(self, node: str, guest: GuestPlan, step: Step, log: TaskLog) -> list[str]:
        """Take a step on one node, and return its warnings. A cancellation stops the step's task."""
        starting = asyncio.create_task(self._start(node, guest.vmid, step))
        try:
            taken = await asyncio.shield(starting)
            if not taken.upid:
                return taken.warnings
            log.line(detail(f"{guest.label}: task {taken.upid}"))
            while not (report := await ask_patiently(lambda: self._ask(node, taken.upid))).has_ended:
                self._show(guest, step, report.progress, log)
        except asyncio.CancelledError:
            with contextlib.suppress(KvorumError):
                if upid := (await starting).upid:
                    await self._call(node, "DELETE", {"upid": upid}, "/task")
            if step.kind == "replicate":
                log.line(f"{guest.label}: replication job {step.job} stays, and goes on copying")
            raise
        if report.error:
            raise KvorumError(report.error).with_cause(report.cause)
        return [*taken.warnings, *report.warnings]

    async def _start(self, node: str, vmid: int, step: Step) -> Taken:
        request = {
            "vmid": vmid,
            "step": msgspec.json.encode(step).decode(),
            **on_behalf_of(self._ctx.identity),
        }
        return msgspec.convert(await self._call(node, "POST", request), Taken)

    async def _ask(self, node: str, upid: str) -> Report:
        return msgspec.convert(await self._call(node, "GET", {"upid": upid}, "/task"), Report, strict=False)

    async def _call(self, node: str, verb: str, parameters: Mapping[str, object], below: str = "") -> object:
        path = NODE_PATH.format(node=node) + below
        return await self._peers.call(node, verb, path, parameters, timeout=STEP_S)

    async def _until_ha_runs(self) -> None:
        store = self._ctx.store
        changes = [store.on_published(LRM), store.on_published(CRM), store.watch_membership]
        try:
            async with asyncio.timeout(HA_REPORT_S):
                await until(lambda: not nodes_without_ha(store), on=changes)
        except TimeoutError:
            nodes = ", ".join(nodes_without_ha(self._ctx.store))
            raise KvorumError(f"the HA services on {nodes} don't report; read the system log there") from None

    def _show(self, guest: GuestPlan, step: Step, fraction: float, log: TaskLog) -> None:
        """Report the task's progress. Only the copies count, because the other steps take no time."""
        if step.kind in _COPIES:
            self._copied[guest.vmid, step.kind] = fraction
        log.progress(
            min(1.0, sum(self._copied.values()) / max(1, self._copies)), f"{guest.label}: {step.text}"
        )
