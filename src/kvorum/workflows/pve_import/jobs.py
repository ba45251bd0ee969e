"""Adopts what acts on guests by itself: backup jobs, replication jobs and HA's entries.

An entry names only the guests and nodes that have moved in. The move of a further node extends it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping

from kvorum.api.access.files import domains_cfg
from kvorum.api.tasks import scheduler
from kvorum.backup import job_checks as checks
from kvorum.backup.guest_jobs import PLAIN_JOB
from kvorum.backup.jobs import JOB_TYPE
from kvorum.core.entry_checks import words
from kvorum.core.guest_types import GuestType
from kvorum.core.sections import Section, SectionFile
from kvorum.ha.model import sid_of, vmid_of
from kvorum.ha.settings import config as ha
from kvorum.replication.records import config as replication
from kvorum.store import openings
from kvorum.workflows.pve_import.plan import Move, Part, free_name, joined, renamed

FILES = (scheduler.FILE, checks.CRON_FILE, replication.FILE, ha.RESOURCES, ha.GROUPS, ha.RULES)
Parse = Callable[[str], SectionFile]


def adopt(move: Move, part: Part) -> None:
    """Add the entries for the arriving guests. The plan lists them in ``part``."""
    _Jobs(move, part).adopt()


def _ha_parser(path: str) -> Parse:
    return lambda text: ha.HaFile.parse(path, text).file


class _Jobs:
    def __init__(self, move: Move, part: Part) -> None:
        self._move, self._part = move, part
        self._paths = move.edit.store.guests()
        self._sids = {
            sid_of(vmid, type)
            for vmid in move.arriving | move.present
            for type in GuestType
            if move.edit.exists(type.config_path(move.node, vmid))
            or f"/{type.folder}/" in self._paths.get(str(vmid), "")
        }
        self._guests = {str(vmid_of(sid)) for sid in self._sids}
        """The old cluster's guests that are here."""
        self._arriving = self._guests & {*map(str, move.arriving)}

    def adopt(self) -> None:
        move = self._move
        for job in move.sections(scheduler.FILE, scheduler.GUARDS.parse):
            self._job(job)
        if re.search(r"(?m)^[^#\n]*vzdump ", move.text(checks.CRON_FILE)):
            is_copied = move.copy(checks.CRON_FILE)
            where = "the list of problems shows" if is_copied else "the archive has"
            move.plan.add(Part.LEFT_OUT, f"the jobs in {checks.CRON_FILE}; {where} them")
        taken = {job.id for job in replication.GUARDS.parse(move.edit.text(replication.FILE)).sections}
        for job in move.sections(replication.FILE, replication.GUARDS.parse):
            self._replication(job, taken)
        groups = {
            group.id: self._with_nodes(ha.GROUPS, "HA groups", group, {})
            for group in move.sections(ha.GROUPS, _ha_parser(ha.GROUPS))
        }
        managed = self._managed()
        for resource in move.sections(ha.RESOURCES, _ha_parser(ha.RESOURCES)):
            self._resource(resource, groups, managed)
        managed = self._managed()
        for rule in move.sections(ha.RULES, _ha_parser(ha.RULES)):
            self._rule(rule, managed)

    def _managed(self) -> set[str]:
        """Returns the old cluster's guests that are under HA here."""
        file = ha.HaFile.parse(ha.RESOURCES, self._move.edit.text(ha.RESOURCES))
        return ha.resources(file).entries.keys() & self._sids

    def _leave_out(self, label: str, name: str) -> None:
        self._move.plan.add(Part.LEFT_OUT, label, name)

    def _merge(
        self, path: str, parse: Parse, label: str, old: Section, lists: Mapping[str, list[str]]
    ) -> str:
        """Add an entry whose ``lists`` have these items, or extend the entry of an earlier node's move.

        Returns the entry's name here.
        """
        move, file = self._move, parse(self._move.edit.text(path))
        present = {section.id: section for section in reversed(file.sections)}
        continues = len(move.nodes) > 1

        def is_usable(id: str) -> bool:
            here = present.get(id)
            return here is None or here == old or (continues and _shape(here) == _shape(old))

        id = free_name(old.id, is_usable)
        if (here := present.get(id)) is None:
            move.append(path, old, id)
            move.plan.add(self._part, label, renamed(old.id, id))
            return id
        merged = {
            key: joined(here.options.get(key, ""), items, _node_name if key == "nodes" else str)
            for key, items in lists.items()
        }
        if changes := {key: value for key, value in merged.items() if value != here.options.get(key, "")}:
            move.edit.write(path, file.replaced(here, here.changed(changes)).render())
        move.plan.add(self._part if changes else Part.PRESENT, label, renamed(old.id, id))
        return id

    def _job(self, job: Section) -> None:
        move, options = self._move, job.options
        if job.type != JOB_TYPE:
            if options.get("realm") in domains_cfg.RealmConfig.parse(move.edit.text(domains_cfg.FILE)).realms:
                self._merge(scheduler.FILE, scheduler.GUARDS.parse, "realm sync jobs", job, {})
            else:
                self._leave_out("jobs of an unknown type or realm", job.id)
            return
        if options.get("node", move.old) != move.old:
            self._leave_out("backup jobs of other nodes, which come with these", job.id)
            return
        if "storage" in options and options["storage"] not in move.storages:
            self._leave_out("backup jobs whose storages are left out", job.id)
            return
        job = job.rewritten(("node",), lambda name: move.node)
        job = job.rewritten(("storage",), lambda id: move.storages.get(id, id))
        job = job.rewritten(
            ("fleecing",),
            lambda value: re.sub(r"(?<=storage=)[^,]+", lambda id: move.storages.get(id[0], id[0]), value),
        )
        if "compress" not in job.options:  # the old server's default, whose vzdump.conf does not move in
            saved = move.archive.others.get("etc/vzdump.conf")
            old = re.search(rb"(?m)^compress:[ \t]*(1|gzip|lzo|zstd)\s*$", saved.data if saved else b"")
            job = job.changed({"compress": old[1].decode() if old else "0"})
        job, lists = self._with_guests(job)
        if lists.get("vmid") == []:
            self._leave_out("backup jobs for none of the VMs that move in", job.id)
            return
        id = self._merge(scheduler.FILE, scheduler.GUARDS.parse, "backup jobs", job, lists)
        if "compress" not in options and job.options["compress"] == "0":
            openings.record(move.edit, PLAIN_JOB, id)

    def _with_guests(self, job: Section) -> tuple[Section, dict[str, list[str]]]:
        """Returns a backup job that names only arriving VMs, and its list of them."""
        if "exclude" in job.options or job.flag("all", invalid=False):
            excluded = self._arriving & {*words(job.options.get("exclude", ""))}
            here = scheduler.jobs_of_type(self._move.edit.store, JOB_TYPE).get(job.id)
            is_extended = here is not None and len(self._move.nodes) > 1 and _shape(here) == _shape(job)
            if is_extended or not self._move.has_other_guests:
                vmids = sorted(excluded, key=int)
                job = job.changed({"all": "1", "exclude": [",".join(vmids)] if vmids else []})
                return job, {"exclude": vmids}
            # The job would also back up the cluster's own guests, and prune their backups.
            self._move.plan.add(Part.NOTE, "these jobs for all guests take only the VMs that move in", job.id)
            vmids = sorted(self._arriving - excluded, key=int)
        elif "vmid" in job.options:
            named = words(job.options["vmid"])
            vmids = sorted(self._arriving & {*named}, key=int)
            for vmid in (each for each in named if each not in self._guests):
                self._leave_out(f"guests of backup job {job.id} that don't move in now", vmid)
        else:
            return job, {}
        return job.changed({"vmid": ",".join(vmids)}, ("all", "exclude")), {"vmid": vmids}

    def _replication(self, job: Section, taken: Collection[str]) -> None:
        move, vmid = self._move, job.id.partition("-")[0]
        old_target = job.options.get("target", "")
        target = move.nodes.get(old_target)
        home = move.node if vmid in self._arriving else self._paths.get(vmid, "/").split("/")[1]
        if job.id in taken:
            move.plan.add(Part.PRESENT, "replication jobs", job.id)
        elif vmid not in self._guests or "remove_job" in job.options:
            self._leave_out(
                "replication jobs of guests that don't move in, or that were being removed", job.id
            )
        elif target is None:
            self._leave_out(f"replication jobs that come with their target {old_target}", job.id)
        elif target == home or not (vmid in self._arriving or old_target == move.old):
            self._leave_out("replication jobs whose VMs are on their targets, or have moved earlier", job.id)
        else:
            move.append(replication.FILE, job.changed({"target": target, "source": home}))
            move.plan.add(self._part, "replication jobs, whose first runs copy everything", job.id)

    def _with_nodes(self, path: str, label: str, entry: Section, lists: Mapping[str, list[str]]) -> str:
        """Merge an entry of HA with a list of nodes. Returns its name here, or "" if it is left out."""
        if not (nodes := self._move.node_list(entry.options.get("nodes", ""))):
            self._leave_out(f"{label} for nodes that have not moved in", entry.id)
            return ""
        entry = entry.changed({"nodes": ",".join(nodes)})
        return self._merge(path, _ha_parser(path), label, entry, {**lists, "nodes": nodes})

    def _resource(self, resource: Section, groups: Mapping[str, str], managed: Collection[str]) -> None:
        move, sid = self._move, f"{resource.type}:{resource.id}"
        if sid in managed:
            move.plan.add(Part.PRESENT, "HA resources", sid)
        elif sid in self._sids and resource.id in self._arriving:
            group = groups.get(resource.options.get("group", ""))
            move.append(ha.RESOURCES, resource.changed({"group": [group] if group else []}))
            state = resource.options.get("state", "started")
            move.plan.add(self._part, f"HA resources with the state '{state}'", sid)
        else:
            self._leave_out("HA resources of guests that don't move in now", sid)

    def _rule(self, rule: Section, managed: Collection[str]) -> None:
        members = [sid for sid in ha.members(rule) if sid in managed]
        if len(members) < (2 if rule.type == "resource-affinity" else 1):
            self._leave_out("HA rules with too few of their VMs here", rule.id)
            return
        rule = rule.changed({"resources": ",".join(members)})
        if rule.type == "node-affinity":
            self._with_nodes(ha.RULES, "HA rules", rule, {"resources": members})
        else:
            self._merge(ha.RULES, _ha_parser(ha.RULES), "HA rules", rule, {"resources": members})


def _node_name(item: str) -> str:
    return item.partition(":")[0]


def _shape(entry: Section) -> tuple[object, ...]:
    """Returns what an entry keeps from one node's move to the next."""
    options = entry.options
    return entry.type, "vmid" in options, *map(options.get, ("storage", "node", "pool", "realm", "affinity"))
