"""Runs the task of a self-test: surveys the nodes, probes the network, and then runs trials or a drill."""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import AsyncIterator, Collection, Iterator

import msgspec

from kvorum.api.declaration import Context, TaskLog
from kvorum.backup.restore_test.isolation import FIRST_ID, IDS
from kvorum.cluster.status.current import configuration_of
from kvorum.cluster.watch import report as watch
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import TICK_S, until
from kvorum.guests.model.registry import owners
from kvorum.monitoring.problems.checks.port_listener import endpoints
from kvorum.replication.records.config import jobs
from kvorum.store import Edit, Store, edit_files
from kvorum.workflows.selftest import network, report, runs
from kvorum.workflows.selftest import storages as chosen
from kvorum.workflows.selftest.drill import CalledOff, Drill
from kvorum.workflows.selftest.report import Check, Mode, Place
from kvorum.workflows.selftest.session import Session, Vm, ask
from kvorum.workflows.selftest.steps import Facts, OnNode, Probe
from kvorum.workflows.selftest.sweeper import Sweeper
from kvorum.workflows.selftest.trial import Trial, try_windows

NODES_AT_ONCE = 4
CLEAN_UP_S, LAST_SAVE_S = 180.0, 2.0
_TRIED: tuple[Check, ...] = ("run", "snapshot", "backup", "replication", "migration")
_LEFT_OUT: dict[Check, str] = {
    "pause": "needs-outage",
    "fencing": "needs-drill",
    "failover": "needs-drill",
    "flushes": "needs-plug",
    "store-flushes": "needs-plug",
}


def check_idle(store: Store) -> None:
    """Raise ``KvorumError`` if a self-test runs."""
    if node := runs.running_on(store):
        raise KvorumError(f"a self-test is running on node '{node}'; wait for its end, or stop its task")


def free_ids(used: Collection[int], count: int) -> range:
    """Returns consecutive ids for test VMs that nothing uses."""
    ranges = (range(first, first + count) for first in range(FIRST_ID, FIRST_ID + IDS - count + 1, count))
    if not (free := [ids for ids in ranges if not any(vmid in used for vmid in ids)]):
        raise KvorumError(f"the self-test needs {count} consecutive free VM ids from {FIRST_ID} on")
    return secrets.choice(free)


async def run(ctx: Context, mode: Mode, node: str, log: TaskLog) -> None:
    """Run a self-test, and store and log its report. Raises ``KvorumError`` if a check has failed."""
    session = Session(ctx, log, node)
    await asyncio.gather(*(_survey(session, name) for name in ctx.store.membership.nodes or [ctx.store.node]))
    vmids = _choose_ids(session)
    session.planned = [*_planned(session, mode)]
    async with ctx.service(Sweeper).sparing(vmids):
        await _record(session, vmids)
        async with _keeping_results(session):
            await _test(session, mode, node, vmids)
    async with _keeping_results(session):
        await _await_clean_up(session, vmids)
    result = _log_report(session)
    await ctx.store.write(report.FILE, msgspec.json.encode(result), who=ctx.identity.name)
    if failed := dict.fromkeys(row.check for row in result.rows if row.result == "failed"):
        raise KvorumError(f"the self-test has found faults: {', '.join(failed)}")
    if called_off := [row for row in result.rows if row.code == "called-off"]:
        raise KvorumError(called_off[0].text)


async def _test(session: Session, mode: Mode, node: str, vmids: range) -> None:
    session.log.line("Testing the network.")
    await _probe(session)
    await session.save()
    place = Place("pause" if mode == "outage" else "fencing", node)
    if mode == "default":
        await _trials(session, iter(vmids))
    elif any(row.result != "passed" for row in session.rows if row.check in ("node", "ports", "qdevice")):
        session.add(place.row("too-risky"))
    else:
        with session.trying(place):
            try:
                await Drill(session, mode, node, iter(vmids)).run()
            except CalledOff as error:
                session.add(place.row("called-off", error=error))
    _complete(session, mode)
    session.planned = []
    await session.save()


def _planned(session: Session, mode: Mode) -> Iterator[Place]:
    yield from (Place("ports"), Place("packets"), *map(Place, _LEFT_OUT))
    for node, facts in session.facts.items():
        yield from (Place("bridge", node, name) for name in facts.bridges)
        if mode == "default":
            yield Place("kvm", node)
            for entry in chosen.holding(session.storages, node, "images"):
                checks = (each for each in _TRIED if each != "replication" or not entry.shared)
                yield from (Place(check, node, entry.id) for check in checks)


@contextlib.asynccontextmanager
async def _keeping_results(session: Session) -> AsyncIterator[None]:
    """Log and store the rows so far if the task is stopped or fails."""
    try:
        yield
    except (Exception, asyncio.CancelledError):
        _log_report(session)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LAST_SAVE_S):
                await session.save()
        raise


def _log_report(session: Session) -> report.Report:
    result = session.report()
    for line in report.table(result).splitlines():
        session.log.line(line)
    return result


async def _survey(session: Session, node: str) -> None:
    store = session.store
    with session.trying(Place("node", node)) as place:
        if node != store.node and not store.membership.is_online(node):
            session.add(place.row("offline"))
        else:
            facts = session.facts[node] = await ask(session.ctx, node, OnNode("survey"), Facts)
            if facts.has_device_vote is not None:
                session.add(Place("qdevice", node).row("votes" if facts.has_device_vote else "no-vote"))


def _choose_ids(session: Session) -> range:
    store = session.store
    used = {*owners(store.guests()), *(job.vmid for job in jobs(store).values())}
    used.update(
        *runs.read_all(store), *(ids for each in session.facts.values() for ids in each.used_ids.values())
    )
    return free_ids(used, max(2, len(session.facts)) * (1 + len(session.storages.config().entries)))


async def _record(session: Session, vmids: range) -> None:
    store = session.store
    searched = tuple(runs.Searched(node, tuple(facts.used_ids)) for node, facts in session.facts.items())

    def begin(edit: Edit) -> None:
        # Two tasks that begin at once collide on the report.
        edit.write(report.FILE, msgspec.json.encode(session.report()))
        check_idle(store)
        edit.write(runs.path_of(vmids), msgspec.json.encode(runs.Run(store.node, searched)))

    await edit_files(store, begin, who=session.ctx.identity.name)


async def _probe(session: Session) -> None:
    store, configuration = session.store, configuration_of(session.store)
    links = {node.name: node.addresses for node in configuration.nodes} if configuration else {}
    corosync = await corosync_links(store)
    nodes = {
        name: network.Node(links.get(name, {}), endpoints(store, name), facts.bridges, corosync.get(name, {}))
        for name, facts in session.facts.items()
    }
    with session.trying(Place("ports")):
        session.add(*network.judge(nodes, await _exchange(session.ctx, dict(enumerate(network.plan(nodes))))))


async def corosync_links(store: Store) -> dict[str, dict[tuple[str, int], bool]]:
    """Returns whether each node's links to the online nodes are up, by peer and link.

    A node renews its report at each tick. So a link that is down may be from before a node's return.
    """

    def reported() -> dict[str, dict[tuple[str, int], bool]]:
        return {
            node: {
                (row.to, row.link): row.connected for row in seen.links if row.to in store.membership.online
            }
            for node, seen in watch.decode(store.published(watch.KEY)).items()
        }

    def are_up() -> bool:
        return all(all(links.values()) for links in reported().values())

    with contextlib.suppress(TimeoutError):
        await until(are_up, on=[store.on_published(watch.KEY)], within_s=2 * TICK_S)
    return reported()


async def _exchange(ctx: Context, probes: dict[int, Probe]) -> dict[Probe, network.Outcome]:
    nodes = {name for probe in probes.values() for name in (probe.sender, probe.receiver)}
    for node in nodes:
        await ask(ctx, node, OnNode("listen", {n: p for n, p in probes.items() if p.receiver == node}))
    sends = {node: OnNode("send", {n: p for n, p in probes.items() if p.sender == node}) for node in nodes}
    answers = await asyncio.gather(*(ask(ctx, node, step, dict[int, int]) for node, step in sends.items()))
    sizes = {number: size for answer in answers for number, size in answer.items()}
    heard = {node: await ask(ctx, node, OnNode("heard"), set[int]) for node in nodes}
    return {
        p: network.Outcome(number in (sizes if p.kind == "tcp" else heard[p.receiver]), sizes.get(number, 0))
        for number, p in probes.items()
    }


async def _trials(session: Session, vmids: Iterator[int]) -> None:
    storages, turns, done = session.storages, asyncio.Semaphore(NODES_AT_ONCE), list[Vm]()
    vms = {
        node: [Vm(session, next(vmids), node, entry) for entry in chosen.holding(storages, node, "images")]
        for node in sorted(session.facts)
    }

    async def test(node: str) -> None:
        untried, works = chosen.for_backups(storages, node), session.facts[node].used_ids
        usual = [name for name in untried if name in works][:1]
        for entry in chosen.holding(storages, node, "backup"):
            if entry.id not in untried:
                session.add(Place("backup", node).row("repository", storage=entry.id))
        if not vms[node]:
            session.add(Place("run", node).row("no-storage"))
        for vm in sorted(vms[node], key=lambda vm: vm.entry.id not in works):
            async with turns:
                session.log.line(f"Testing storage '{vm.entry.id}' on {node} with VM {vm.vmid}.")
                await Trial(session, vm, untried or usual).run()
            untried = []
            done.append(vm)
            await session.save()
            session.log.progress(0.1 + 0.8 * len(done) / sum(map(len, vms.values())))
        ran = {row.subject for row in session.rows if (row.node, row.code) == (node, "ran")}
        entries = sorted((vm.entry for vm in vms[node] if vm.entry.id in ran), key=lambda each: each.shared)
        if entries:
            async with turns:
                session.log.line(f"Testing Windows' settings on {node}.")
                await try_windows(session, Vm(session, next(vmids), node, entries[0]))

    async with asyncio.TaskGroup() as group:
        for node in vms:
            group.create_task(test(node))


def _complete(session: Session, mode: Mode) -> None:
    """Add the rows about KVM, and about what this kind of self-test can't show."""
    for node, facts in session.facts.items() if mode == "default" else ():
        place = Place("kvm", node)
        if node in session.with_kvm:
            session.add(place.row("kvm", qemu=facts.qemu))
        else:
            session.add(place.row("no-kvm", error=facts.no_kvm) if facts.no_kvm else place.row("skipped"))
    tested = {row.check for row in session.rows}
    session.add(*(Place(check).row(code) for check, code in _LEFT_OUT.items() if check not in tested))


async def _await_clean_up(session: Session, vmids: range) -> None:
    store, path = session.store, runs.path_of(vmids)
    session.log.line("Removing the test VMs.")
    with contextlib.suppress(TimeoutError):
        await until(lambda: store.read(path) is None, on=[store.on_files(path)], within_s=CLEAN_UP_S)
    left, place = runs.read_all(store).get(vmids), Place("clean-up")
    session.add(place.row("unclean", *left.nodes) if left else place.row("clean"))
