"""The API methods that switch a node off on purpose, or let it sleep on a schedule."""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator, Iterator
from typing import NotRequired, TypedDict

import msgspec
from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Caller,
    Command,
    Context,
    NodeName,
    NodeOnly,
    Peers,
    RootBoolean,
    Router,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.api.tasks import TaskRunner
from kvorum.cluster.status.current import present_shape
from kvorum.core import task_lines
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, DeadlineExceeded, KvorumError, NoQuorum, ParameterError, Unreachable
from kvorum.core.features import TODAYS_FORMS
from kvorum.core.findings import Finding
from kvorum.core.options_file import OptionsFile
from kvorum.core.reconciler import TICK_S, until
from kvorum.guests.model.registry import owners
from kvorum.node import node_config
from kvorum.node.methods.models import POWER, NodePath
from kvorum.node.sleep import rules, ways
from kvorum.node.sleep.alarms import Armed
from kvorum.node.sleep.own_absence import (
    TASK,
    WORK_PATH,
    OwnAbsence,
    Readiness,
    busy_message,
    next_waking,
    no_waking_message,
)
from kvorum.node.sleep.survey import facts_of
from kvorum.replication.records.config import jobs
from kvorum.store import Edit, Store, absences, edit_files
from kvorum.store.absences import Absence, Kind, Way
from kvorum.store.node_versions import need_feature

PATH = "/kvorum/nodes/{node}/sleep"
_BEGIN_PATH = f"{PATH}/begin"
_BEGIN_S = 60.0
_READINESS_PATH = f"{PATH}/readiness"
_LAST_RUN_PATH = f"{PATH}/last-run"
_LAST_RUN_S = 1800.0
_SHELL = "vncshell"
NEVER = "never"


class Sleep(NodePath):
    wake: str | None = Field(
        None,
        max_length=128,
        description="When the node wakes to take the replicas' changes and the new backups: a schedule "
        "such as 03:00, or 'never'. By default, the node keeps its last schedule.",
    )
    test: Boolean | None = Field(
        None,
        description="First sleep twice for two minutes, to test the waking by the clock and by the network. "
        "Default: yes, if you give 'wake'.",
    )
    second_vote: RootBoolean = Field(
        False,
        alias="second-vote",
        description="With two nodes, give the other node a second vote, so that it has quorum alone.",
    )
    wakeonlan: str | None = Field(
        None,
        max_length=128,
        description="The MAC address of the card that wakes the node, if the node finds none by itself. It "
        "becomes the node's option of this name, which needs Sys.Modify.",
    )


class Begin(NodePath):
    schedule: str = Field("", description="When the node wakes. Without a schedule, it stays off.")
    test: Boolean = Field(False, description="Sleep for only two minutes this time.")
    user: str = Field(description="The user or API token that has asked for the sleep.")
    wakeonlan: str = Field("", description="The new value of the node's option of this name.")


class WorkFor(NodePath):
    target: NodeName = Field(description="The node that wants to sleep.")


class LastRun(NodePath):
    job: str = Field(max_length=32, description="The replication job whose target wants to sleep.")


class SleepRemark(TypedDict):
    """A sentence, with a code and the values from which a client can write its own."""

    code: str
    message: str
    values: dict[str, str]


class SleepPlan(TypedDict):
    """What a node's sleep would mean. It can sleep if there are no ``obstacles``."""

    obstacles: list[SleepRemark]
    """The one with the code ``second-vote`` ends with the option of that name."""
    notes: list[SleepRemark]
    wake: NotRequired[str]
    """The node's last schedule."""
    can_wake: bool
    """Without it, a schedule needs the parameter ``wakeonlan``."""


@method("GET", PATH, permission=POWER, protected=True)
async def sleep_plan(ctx: Context, p: NodePath) -> SleepPlan:
    """Say what keeps a node from sleeping, and what the cluster gives up while the node is off."""
    facts, readiness = await _facts(ctx.store, p.node), await _readiness(ctx, p.node)
    plan = SleepPlan(
        obstacles=[*map(_row, _obstacles(facts, readiness))],
        notes=[*map(_row, (*rules.notes(facts), *_failed_ways(ctx.store, p.node)))],
        can_wake=readiness["can_wake"],
    )
    if schedule := node_config.option(ctx.store, p.node, node_config.WAKE_SCHEDULE):
        plan["wake"] = schedule
    return plan


@method(
    "POST", PATH, permission=POWER, protected=True, task=True, commands=(Command("pvenode sleep", "node"),)
)
async def sleep(ctx: Context, p: Sleep) -> Work:
    """Switch a node off on purpose, so that it raises no alarm. With a schedule, it wakes by itself, takes
    the replicas' changes and the new backups, and switches itself off again.

    For a node that is off already, '--wake never' records that this is on purpose.
    """
    store, user = ctx.store, ctx.identity.name
    facts, schedule = await _facts(store, p.node), _schedule(store, p)
    if not store.membership.quorate:
        raise NoQuorum(f"The cluster has no quorum, so it needs {p.node}; see 'pvecm status'.")
    if not store.membership.is_online(p.node):
        if schedule:
            raise Conflict(f"{p.node} is off. Switch it on first, or add '--wake never' to leave it off.")
        return Work(TASK, p.node, lambda log: _leave_off(store, p.node, user, log))
    voter = rules.second_voter(facts) if p.second_vote else ""
    readiness = await _readiness(ctx, p.node)
    for obstacle in _obstacles(facts, readiness):
        if not (voter and obstacle.code == "second-vote"):
            raise Conflict(obstacle.message)
    if p.wakeonlan:
        _check_card(ctx, p.wakeonlan)
    elif schedule and not readiness["can_wake"]:
        raise Conflict(no_waking_message(p.node))
    is_test = bool(schedule) and await _wants_test(store, p)
    notes = [*rules.notes(facts), *(() if is_test else _notes_on_waking(store, p, schedule))]

    async def run(log: TaskLog) -> None:
        for note in notes:
            log.line(f"note: {note.message}")
        if not is_test:  # after the test's waking, the node takes its copies anyway
            await _replicate_to(ctx, p.node, log)
        request = {"schedule": schedule, "test": is_test, "user": user}
        if p.wakeonlan:
            request["wakeonlan"] = p.wakeonlan
        path = _BEGIN_PATH.format(node=p.node)
        async with _second_vote(ctx, voter, p.node, log) if voter else contextlib.nullcontext():
            answer = await ctx.service(Peers).call(p.node, "POST", path, request, timeout=_BEGIN_S)
        if schedule:
            _tell_alarms(msgspec.json.decode(str(answer), type=Armed), p.node, log)
        if is_test:
            await _follow_test(store, p.node, schedule, log)
        else:
            state = f"sleeps until {absences.moment(next_waking(schedule))}" if schedule else "goes off"
            log.line(task_lines.result(f"{p.node} {state}"))

    return Work(TASK, p.node, run)


@method("POST", _BEGIN_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def begin_sleep(ctx: Context, p: Begin) -> str:
    """Arm this node's alarms and power it off. Returns what will wake it, as a JSON text."""
    armed = await ctx.service(OwnAbsence).go_to_sleep(
        p.schedule, p.user, test=Way.CLOCK if p.test and p.schedule else None, wakeonlan=p.wakeonlan
    )
    return msgspec.json.encode(armed).decode()


@method("GET", _READINESS_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def own_readiness(ctx: Context, p: NodePath) -> Readiness:
    """Say whether this node has work, and whether anything can wake it."""
    return await ctx.service(OwnAbsence).readiness()


@method("GET", WORK_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def work_for_sleeper(ctx: Context, p: WorkFor) -> str:
    """Say what this node has yet to send to a node that wants to sleep. The text is empty if nothing."""
    return ctx.service(OwnAbsence).work_for(p.target)


@method("POST", _LAST_RUN_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def last_run(ctx: Context, p: LastRun) -> None:
    """Run a replication job whose target is about to go off, and wait for its end."""
    await ctx.service(OwnAbsence).last_run(p.job)


async def _replicate_to(ctx: Context, node: str, log: TaskLog) -> None:
    """Bring a node's replicas up to date, because a rescue would start from them."""
    sources = owners(ctx.store.guests())
    for job in jobs(ctx.store).values():
        source = sources.get(job.vmid, node)
        if job.target != node or source == node or job.disabled or job.removing:
            continue
        log.line(f"running replication job {job.id}")
        try:
            path = _LAST_RUN_PATH.format(node=source)
            await ctx.service(Peers).call(source, "POST", path, {"job": job.id}, timeout=_LAST_RUN_S)
        except KvorumError as error:
            log.warn(f"the replica of job {job.id} stays as it is: {error}")


async def _facts(store: Store, node: str) -> rules.Facts:
    if node not in store.membership.nodes:
        nodes = ", ".join(store.membership.nodes)
        raise ParameterError({"node": f"there is no node '{node}'; use one of: {nodes}"})
    return facts_of(store, node, (await present_shape(store))[0])


async def _readiness(ctx: Context, node: str) -> Readiness:
    """A node that can't tell counts as ready. It checks again when the task asks it to go off."""
    if ctx.store.membership.is_online(node):
        with contextlib.suppress(KvorumError, msgspec.ValidationError):
            answer = await ctx.service(Peers).call(node, "GET", _READINESS_PATH.format(node=node))
            return msgspec.convert(answer, Readiness, strict=False)
    return Readiness(task="", work="", can_wake=True)


def _obstacles(facts: rules.Facts, readiness: Readiness) -> list[Finding]:
    found = list(rules.obstacles(facts))
    if work := readiness["work"]:
        code = {_SHELL: "shell-open", "": "busy"}.get(readiness["task"], "task-runs")
        found.append(Finding(code, busy_message(facts.node, work), values={"node": facts.node}))
    return found


def _check_card(ctx: Context, wakeonlan: str) -> None:
    ctx.require("/", "Sys.Modify")
    try:
        node_config.wake_request(wakeonlan)
    except ValueError as error:
        cause = ErrorCode.WRONG_FORM.cause(example="02:00:5E:00:53:01")
        raise ParameterError({"wakeonlan": str(error)}, causes={"wakeonlan": cause}) from None


def _schedule(store: Store, p: Sleep) -> str:
    if p.wake == NEVER:
        return ""
    schedule = node_config.option(store, p.node, node_config.WAKE_SCHEDULE) if p.wake is None else p.wake
    try:
        if schedule or p.wake is not None:
            next_waking(schedule)
            node_config.check_wake_schedule(schedule)
    except (KvorumError, ValueError) as error:
        raise ParameterError({"wake": str(error)}) from None
    return " ".join(schedule.split())


def _row(finding: Finding) -> SleepRemark:
    return SleepRemark(code=finding.code, message=finding.message, values=dict(finding.values))


async def _leave_off(store: Store, node: str, user: str, log: TaskLog) -> None:
    def change(edit: Edit) -> None:
        edit.original(absences.path(node))
        absence = Absence(kind=Kind.OFF, since=int(time.time()))
        if (before := absences.read(store, node)) is not None:
            absence = msgspec.structs.replace(absence, replicas=before.replicas, backups=before.backups)
        absences.write(edit, node, absence)
        options = OptionsFile.parse(edit.text(node_config.path(node)))
        if node_config.WAKE_SCHEDULE in options.values:
            edit.update(node_config.path(node), options.changed({}, [node_config.WAKE_SCHEDULE]).render())

    asleep = absences.read(store, node)
    await edit_files(store, change, who=user)
    if asleep is not None and asleep.kind is Kind.SLEEP and not asleep.back and asleep.until > time.time():
        log.warn(
            f"the clock of {node} may still switch it on at {absences.moment(asleep.until)}; it then stays "
            "on until you run this command again"
        )
    log.line(task_lines.result(f"{node} counts as off on purpose, until it is switched on"))


@contextlib.asynccontextmanager
async def _second_vote(ctx: Context, voter: str, sleeper: str, log: TaskLog) -> AsyncIterator[None]:
    """Give ``voter`` a second vote, and take it back if the block fails and the sleeper stays on."""
    store = ctx.store
    await _set_votes(ctx, voter, 2)
    log.line(f"{voter} has two votes now, until you run: pvecm votes {voter} 1")
    try:
        yield
    except (Unreachable, DeadlineExceeded):
        raise  # the sleeper may be going off, and then the vote is needed
    except KvorumError:
        if store.membership.is_online(sleeper) and sleeper not in absences.planned(store):
            try:
                await _set_votes(ctx, voter, 1)
                log.line(f"{voter} has one vote again")
            except KvorumError as error:
                log.warn(str(error))
        raise


async def _set_votes(ctx: Context, node: str, votes: int) -> None:
    caller, match = ctx.service(Caller), ctx.service(Router).match("POST", "/kvorum/cluster/votes")
    parameters = [("node", node), ("votes", str(votes))]
    await match.load()
    caller.authorise(match, ctx.identity, parameters)
    upid, _ = await caller.answer(match, ctx.identity, parameters)
    if not (record := await ctx.service(TaskRunner).wait(str(upid))).succeeded:
        raise KvorumError(f"the votes of {node} could not be set to {votes}: {record.status}")


def _tell_alarms(armed: Armed, node: str, log: TaskLog) -> None:
    if not armed.has_clock:
        log.line(f"note: {node} can't set its clock for this schedule, so only another node can wake it.")
    if not armed.wakeonlan:
        log.line(f"note: no network card of {node} has confirmed wake-on-LAN.")


async def _wants_test(store: Store, p: Sleep) -> bool:
    if is_wanted := p.wake is not None if p.test is None else p.test:
        await need_feature(store, TODAYS_FORMS)  # an older node would send its packet at the wrong time
    return is_wanted


def _notes_on_waking(store: Store, p: Sleep, schedule: str) -> Iterator[Finding]:
    if schedule:
        yield from _failed_ways(store, p.node)
    elif p.wake != NEVER:
        message = f"{p.node} has no schedule, so it stays off until you switch it on."
        yield Finding("no-schedule", message, values={"node": p.node})


def _failed_ways(store: Store, node: str) -> list[Finding]:
    return list(ways.failures(node, ways.read(Edit(store), node)))


_WAY_NAMES = {Way.CLOCK: "its clock", Way.PACKET: "wake-on-LAN"}


async def _follow_test(store: Store, node: str, schedule: str, log: TaskLog) -> None:
    """Wait until the node is back from its short sleeps, and tell which ways of waking work.

    Raises ``KvorumError`` if the node is late.
    """
    if node == store.node:
        log.line(
            f"{node} sleeps for two minutes for each way of waking; its Sleep dialog then has the result"
        )
        log.line(task_lines.result(f"if {node} does not wake, the other nodes report it as offline"))
        return
    on = [store.on_files(absences.FOLDER), store.watch_membership]
    sleep = await until(lambda: absences.planned(store).get(node), on=on, within_s=_BEGIN_S)
    while True:  # own loop: one pass for each way of waking, which waits for events
        await _follow_sleep(store, node, sleep, log)
        if len(results := ways.read(Edit(store), node)) == len(Way):
            break
        log.line(f"{node} has woken; it sleeps for the next test when it has caught up")
        if (following := await _next_sleep(store, node, sleep)) is None or following.testing is None:
            raise KvorumError(f"{node} has not finished the test; its journal says why.")
        sleep = following
    for failure in ways.failures(node, results):
        log.warn(failure.message)
    working = " and by ".join(_WAY_NAMES[way] for way in Way if results[way])
    waking = absences.moment(next_waking(schedule))
    log.line(
        task_lines.result(
            f"{node} has woken by {working}. It takes its replicas and backups, and then sleeps until "
            f"{waking}."
        )
    )


async def _follow_sleep(store: Store, node: str, sleep: Absence, log: TaskLog) -> None:
    """Wait for the end of one of the test's sleeps. Raises ``KvorumError`` if the node is late."""
    way = _WAY_NAMES[sleep.testing or Way.CLOCK]
    log.line(f"{node} sleeps for two minutes, to test its waking by {way}")
    if sleep.until > sleep.tested_at:
        log.line(f"if that fails, the other way wakes it at {absences.moment(sleep.until)}")

    def is_over() -> bool:
        return (now := absences.planned(store).get(node)) is None or now.since != sleep.since

    await until(is_over, on=[store.on_files(absences.FOLDER), store.watch_membership], every_s=TICK_S)
    now = absences.read(store, node)
    if now is not None and now.resumes and (now.back or now.since > sleep.since):
        return
    if store.membership.is_online(node):
        raise KvorumError(f"{node} has not switched itself off and on in time; see its journal.")
    raise KvorumError(
        f"{node} has not woken. Switch it on by hand, allow the waking by the system's clock alarm or by LAN "
        "in its firmware, and try again."
    )


async def _next_sleep(store: Store, node: str, last: Absence) -> Absence | None:
    """Wait until a node that is awake sleeps again. Returns ``None`` if it stays on, or fails."""

    def has_decided() -> bool:
        now = absences.read(store, node)
        return now is None or not now.resumes or now.since != last.since or node in absences.lost(store)

    await until(has_decided, on=[store.on_files(absences.FOLDER), store.watch_membership])
    return absences.planned(store).get(node)
