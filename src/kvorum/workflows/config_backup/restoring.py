"""Plans a restore of the cluster on this node, and carries it out.

The settings come back in one transaction, and each guest by its own task. A further run does what is left.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from dataclasses import dataclass, replace

import msgspec

from kvorum.api.declaration import Context, Peers, TaskLog
from kvorum.api.declaration.on_behalf import on_behalf_of
from kvorum.api.tasks import TaskRunner
from kvorum.api.tasks.remote import report as report_on
from kvorum.core import durable
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.intents import read_all
from kvorum.core.reconciler import until
from kvorum.core.task_lines import detail, result
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.registry import owners
from kvorum.guests.operations.volumes.unfinished import Note
from kvorum.ha.settings.changes import read_file
from kvorum.ha.settings.config import RESOURCES
from kvorum.storage import Storages
from kvorum.storage.names import owner
from kvorum.store import Edit, edit_files
from kvorum.store.cluster_files import ClusterFiles
from kvorum.store.restore_marker import PAUSED, UNTIL
from kvorum.workflows.config_backup import adoption, finding, keys, members, saving, ways
from kvorum.workflows.config_backup import record as records
from kvorum.workflows.config_backup.finding import Opened
from kvorum.workflows.config_backup.keys import Key, KeyFile
from kvorum.workflows.config_backup.runs import Run
from kvorum.workflows.config_backup.ways import Found, Way, shown_time
from kvorum.workflows.protect import steps
from kvorum.workflows.protect.model import Step
from kvorum.workflows.protect.planning import NODE_PATH, nodes_without_ha
from kvorum.workflows.pve_import import snippets
from kvorum.workflows.pve_import.hold import RESTORED
from kvorum.workflows.pve_import.plan import Move, Part, Plan
from kvorum.workflows.upgrade.service import Upgrade

TASK = "settingsrestore"
KEPT = "restored-settings.tar.gz"
WAIT_S = 120.0
_UNSEEN = "make sure that all former nodes are off; behind a cut network, their guests would run twice"
_HELD = "these guests were moving in; unlock and start them only if their old server no longer runs them"
_DEFAULTS = "etc/vzdump.conf"


@dataclass(frozen=True, slots=True)
class Wishes:
    """The options of ``pvecm settings restore``."""

    file: KeyFile
    archive: str
    old: str
    storage: str
    own_guests: bool
    gone: tuple[str, ...]


def check_idle(ctx: Context) -> None:
    """Raise ``Conflict`` while this node restores."""
    if any(task.upid.type == TASK for task in ctx.service(TaskRunner).running()):
        raise Conflict("the restore is still running; wait for its task, or stop it")


async def enable_ha(ctx: Context, log: TaskLog) -> None:
    """Start HA's services on the fresh nodes, if a guest is under HA. Raises ``KvorumError``."""
    failed = []
    step = msgspec.json.encode(Step(kind="enable-ha", text="enable HA", nodes=[])).decode()
    for resource in read_file(ctx.store, RESOURCES).file.sections[:1]:
        for node in nodes_without_ha(ctx.store):
            request = {"vmid": resource.id, "step": step, **on_behalf_of(ctx.identity)}
            try:
                await ctx.service(Peers).call(
                    node, "POST", NODE_PATH.format(node=node), request, timeout=WAIT_S
                )
            except KvorumError as error:
                log.warn(f"HA is not enabled on node '{node}': {error}")
                failed.append(node)
    if failed:
        raise KvorumError(
            f"the cluster is released, but HA is not enabled on {', '.join(failed)}; run "
            "'systemctl enable --now pve-ha-lrm pve-ha-crm' there"
        )


def _describe(way: Way, config: GuestConfig, plan: Plan) -> None:
    """Add to the plan how a guest comes back."""
    vmid = config.vmid
    if way.obstacle:
        plan.add(Part.LATER, f"guests, because {way.obstacle}", vmid)
    elif way.backup is None:
        plan.add(Part.ADOPTED, "guests with their surviving disks", vmid)
    else:
        where = f"{shown_time(way.backup.ctime)} on '{way.backup.volid.partition(':')[0]}'"
        plan.add(Part.ADOPTED, f"{config.label} from its backup of {where}")
    if way.has_later_backups:
        plan.add(Part.NOTE, "these guests have newer backups, which stay unused", vmid)
    if way.spare:
        plan.add(Part.NOTE, "these volumes stay unused, and may have newer data", *way.spare)
    if config.lock not in (None, "backup") and not (way.obstacle or way.backup):
        plan.add(Part.NOTE, "these guests were locked; check their disks, then unlock them", vmid)


class Restore:
    """One run of the command. Call ``prepare`` first."""

    def __init__(self, ctx: Context, wishes: Wishes) -> None:
        self._ctx, self._wishes, self._store = ctx, wishes, ctx.store
        self._storages = ctx.service(Storages)
        self._opened: Opened | None = None
        self._ways: dict[int, Way] = {}
        self._configs: dict[int, GuestConfig] = {}
        self._unconverted: set[int] = set()
        self.lines: list[str] = []
        """The plan."""

    async def prepare(self) -> None:
        """Make the plan. Changes nothing. Raises ``KvorumError``."""
        check_idle(self._ctx)
        self._opened = await self._open()
        edit, plan, wishes = Edit(self._store), adoption.new_plan(), self._wishes
        old = self._settle(plan, edit)
        record = adoption.unfinished(edit)
        await members.check_gone(record, wishes.gone, is_first=self._opened is not None)
        if self._opened is not None:
            for text in (_UNSEEN, *self._opened.doubts):
                plan.add(Part.NOTE, text)
        # An interrupted restore's volumes have the names of the lost ones, until they are cleaned up.
        notes = await asyncio.to_thread(read_all, self._storages.node_folder / "unfinished", Note)
        taken = {*self._store.guests(), *(str(note.vmid) for _, note in notes if isinstance(note, Note))}
        async with finding.storages_after(self._storages, edit) as storages:
            found = await finding.volumes(storages, plan)
            if wishes.storage and not storages.get(wishes.storage).entry.holds_disks:
                raise ParameterError({"storage": f"'{wishes.storage}' holds no disks; choose another"})
        if record.cluster and self._store.membership.cluster is None:
            plan.add(Part.ADOPTED, f"the cluster '{record.cluster}', with this node as its first member")
        await asyncio.to_thread(self._plan_guests, edit, old, found, taken, plan)
        if edit.exists(PAUSED):
            plan.add(Part.LATER, f"HA, replication, pruning and starts at boot, {UNTIL}")
        if self._opened is not None:
            plan.add(Part.NOTE, f"the former nodes' own files will be in {self._storages.node_folder / KEPT}")
        at = shown_time(record.time)
        head = f"Node {self._store.node} takes the place of {old}, with the settings of {at}."
        self.lines = [head, *plan.render()]
        check_idle(self._ctx)

    async def _open(self) -> Opened | None:
        """Returns ``None`` if an earlier run has brought the settings back."""
        store, wishes, key = self._store, self._wishes, Key(self._wishes.file.key)
        if (record := records.read(Edit(store))) is not None:
            if keys.stored(store) != key or wishes.archive not in ("", record.archive):
                raise Conflict(f"this cluster is being restored from {record.archive}; go on with that one")
            return None
        adoption.check_fresh(Edit(store))
        edit = finding.with_key_file(store, self._storages.config(), wishes.file)
        async with finding.storages_after(self._storages, edit) as storages:
            opened = await finding.open_archive(storages, key, wishes.archive)
            return await finding.with_runs(storages, key, opened) if wishes.archive else opened

    def _settle(self, plan: Plan, edit: Edit) -> str:
        present, reached = self._storages.config(), set[str]()
        if (opened := self._opened) is not None and records.read(edit) is None:
            adoption.begin(edit, opened.content, str(opened.name), present, plan, opened.runs)
            edit.write(keys.HANDED_OUT, self._wishes.file.files.get(keys.HANDED_OUT, opened.name.key))
            reached = {opened.storage, *(e.id for e in present.entries if e.id != "local" and not e.disabled)}
        old = adoption.take_place(edit, self._wishes.old, self._ctx.service(ClusterFiles), plan)
        adoption.allow_here(edit, reached)
        return old

    def _plan_guests(self, edit: Edit, old: str, found: Found, taken: set[str], plan: Plan) -> None:
        lost = (record := adoption.unfinished(edit)).guests
        for vmid, guest in sorted(lost.items()):
            self._configs[vmid] = config = adoption.former_config(edit, vmid, guest)
            if adoption.is_back(edit, vmid):
                if adoption.awaits_conversion(edit, vmid, guest):
                    self._ways[vmid] = Way()
                    self._unconverted.add(vmid)
                    plan.add(Part.ADOPTED, "restored guests that become templates again", vmid)
                continue
            identity, is_home = adoption.former_identity(edit, vmid), guest.primary == old
            # The first run may have been without '--archive'.
            until = guest.until or (Run(guest.primary, record.time) if self._wishes.archive else None)
            way = ways.choose(
                config, identity, found, is_home=is_home, storage=self._wishes.storage, until=until
            )
            if str(vmid) in taken:
                way = Way(obstacle="another guest or an unfinished restore has the id")
            elif self._wishes.own_guests and not is_home:
                way = Way(obstacle=f"the disks were on node {guest.primary}", spare=way.spare)
            self._ways[vmid] = way
            _describe(way, config, plan)
            if guest.is_held:
                plan.add(Part.NOTE, _HELD, vmid)
        identities = {vmid: adoption.former_identity(edit, vmid) for vmid in lost}
        for backup in ways.of_later_guests(found, identities, record.time):
            if str(backup.vmid) not in taken:
                plan.add(Part.LEFT_OUT, "newer backups of guests that the settings don't know", backup.volid)
        if unknown := sorted(id for id in found.disks if id and id not in lost and str(id) not in taken):
            plan.add(Part.LEFT_OUT, "the disks of guests that the settings don't know", *unknown)

    async def run(self, log: TaskLog) -> None:
        """Carry out the plan. Raises ``KvorumError`` at the end if the cluster or a guest is not back."""
        for line in self.lines:
            log.line(detail(line))
        await self._restore_own_files(log)
        await edit_files(self._store, self._commit, who=self._ctx.identity.name)
        await self._ctx.service(Upgrade).migrate_store()
        log.line("the settings are back")
        failures = await self._create_cluster(log)
        failed = []
        for vmid, way in self._ways.items():
            try:
                if way.backup is not None:
                    await self._restore_guest(self._configs[vmid], way.backup.volid, log)
                elif vmid in self._unconverted:
                    await self._finish_guest(self._configs[vmid], log)
                elif way.obstacle and not self._wishes.own_guests:
                    log.warn(f"{self._configs[vmid].label} waits, because {way.obstacle}")
            except KvorumError as error:
                log.warn(f"{self._configs[vmid].label} is not restored: {error}")
                failed.append(str(vmid))
        if failed:
            failures.append(f"these guests are not back: {', '.join(failed)}")
        if failures:
            raise KvorumError(f"{'; '.join(failures)}; mend that, and run this again")
        absent = records.absent_nodes(edit := Edit(self._store), adoption.unfinished(edit))
        join = f", let {' and '.join(absent)} join" if absent else ""
        back = sum(not way.obstacle for way in self._ways.values())
        count = f"{back} of {len(self._ways)} guests are back" if self._ways else "No guest was missing"
        log.line(result(f"{count}. Check the guests{join}, then run 'pvecm settings release'."))

    def _commit(self, edit: Edit) -> None:
        old = self._settle(Plan(), edit)
        adopted = {
            id for id, way in self._ways.items() if not (way.backup or way.obstacle)
        } - self._unconverted
        adoption.arrive(edit, adopted)
        path = RESTORED.format(node=self._store.node)
        earlier = (name for name in edit.text(path).split()[1:] if owner(VolumeId.parse(name)) not in adopted)
        spare = sorted({*earlier, *(name for way in self._ways.values() for name in way.spare)})
        edit.update(path, "".join(f"{line}\n" for line in (old, *spare)))

    async def _restore_own_files(self, log: TaskLog) -> None:
        """This comes before the commit, because no later run reads the archive."""
        if (opened := self._opened) is None:
            return
        old, content = self._settle(Plan(), edit := Edit(self._store)), opened.content
        files = {p: f for node in (*content.nodes, old) for p, f in saving.own_files(content, node).items()}
        defaults = self._ctx.service(saving.Saver).root / _DEFAULTS
        try:
            await durable.in_thread(durable.write, self._storages.node_folder / KEPT, opened.tar)
            if saved := saving.own_files(content, old).get(f"/{_DEFAULTS}"):
                await durable.in_thread(durable.write, defaults, saved.data, 0o644)
                await durable.in_thread(defaults.chmod, 0o644)  # whatever the umask
        except OSError as error:
            raise KvorumError(f"can't write '{error.filename}': {error.strerror}") from None
        async with finding.storages_after(self._storages, edit) as storages:
            ids = {entry.id: entry.id for entry in storages.with_disks(("snippets",))}
            move = Move(edit, replace(content, node=old, others=files), old, {}, storages=ids)
            await snippets.restore(storages, snippets.wanted(move, storages.config()), log)

    async def _create_cluster(self, log: TaskLog) -> list[str]:
        """Returns the failure, if there is one. The guests can come back without the cluster."""
        store, name = self._store, adoption.unfinished(Edit(self._store)).cluster
        if not name or store.membership.cluster is not None:
            return []
        log.line(f"creating the cluster '{name}'")
        failures = []
        try:
            await self._call("/cluster/config", {"clustername": name}, log)
        except KvorumError as error:
            failures.append(f"the cluster '{name}' is not created ({error})")
            log.warn(failures[0])
        with contextlib.suppress(TimeoutError):  # the next step then says so
            await until(lambda: store.membership.quorate, on=[store.watch_membership], within_s=WAIT_S)
        return failures

    async def _restore_guest(self, config: GuestConfig, backup: str, log: TaskLog) -> None:
        log.line(f"restoring {config.label}")
        path = f"/nodes/{self._store.node}/{config.type.api}"
        source = (
            {"archive": backup} if config.type is GuestType.VM else {"ostemplate": backup, "restore": "1"}
        )
        storage = {"storage": self._wishes.storage} if self._wishes.storage else {}
        await self._call(path, {"vmid": config.vmid, **source, **storage}, log)
        await self._finish_guest(config, log)

    async def _finish_guest(self, config: GuestConfig, log: TaskLog) -> None:
        if config.template:
            node = owners(self._store.guests()).get(config.vmid, self._store.node)
            await self._call(f"/nodes/{node}/{config.type.api}/{config.vmid}/template", {}, log)
        await edit_files(self._store, adoption.arrive, who=self._ctx.identity.name)

    async def _call(self, path: str, parameters: Mapping[str, object], log: TaskLog) -> None:
        """Call a method as the user would, and follow its task."""
        ctx, tasks = self._ctx, self._ctx.service(TaskRunner)
        if not (upid := (await ctx.service(steps.Steps).call(ctx, "POST", path, parameters)).upid):
            return
        try:
            while not (report := await report_on(tasks, upid)).has_ended:
                log.progress(report.progress)
        except asyncio.CancelledError:
            with contextlib.suppress(KvorumError):
                await asyncio.shield(tasks.stop(upid, ctx.identity.name))
            raise
        if report.error:
            raise KvorumError(report.error)
        for warning in report.warnings:
            log.warn(warning)
