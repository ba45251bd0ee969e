"""Makes a restore's changes to the store. Each function makes its whole change in one ``Edit``, without I/O.

A move merges a foreign cluster into this one. A restore has a fresh node, so most files come back as they
were. The others are the former cluster's state, or wait in ``record.FOLDER`` for their guest, their node or
the release. A guest's permissions wait too, so that no new guest with its id inherits them.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace

import msgspec

from kvorum.api.access.files import user_cfg
from kvorum.api.access.files.user_cfg import Grant, UserConfig
from kvorum.api.tasks import scheduler
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.cluster.keys.node_files import CA
from kvorum.core import lenient, plain_text
from kvorum.core.entry_checks import words
from kvorum.core.errors import Conflict, ParameterError
from kvorum.core.guest_types import DEFAULTS_FILE, TODAYS_DEFAULTS
from kvorum.core.sections import Section, SectionFile
from kvorum.guests.model import disk_ids
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import owners
from kvorum.ha.settings import config as ha
from kvorum.host_network.vnets import forwards
from kvorum.network.firewall.model import CLUSTER_FILE
from kvorum.network.firewall.stored import filters_nodes
from kvorum.replication.records import config as replication
from kvorum.replication.records import record as copies
from kvorum.storage import StorageConfig, identities
from kvorum.storage.config import FILE as STORAGES
from kvorum.storage.kinds.pbs import keyring
from kvorum.store import Edit
from kvorum.store.cluster_files import ClusterFiles, RemovedGuest, RemovedNode
from kvorum.store.restore_marker import PAUSED
from kvorum.workflows.config_backup import members
from kvorum.workflows.config_backup import record as records
from kvorum.workflows.config_backup.record import Guest, Record, waiting
from kvorum.workflows.config_backup.runs import Run
from kvorum.workflows.pve_import import firewall, guests, storages
from kvorum.workflows.pve_import.archive import Archive
from kvorum.workflows.pve_import.hold import RECORD, RESTORED, Waiting
from kvorum.workflows.pve_import.plan import Move, Part, Plan, joined

STATE = re.compile(
    r"""corosync\.conf.* | (?:priv/)?(?:authkey|pve-root-ca|pve-www)\..* | priv/(?:corosync-authkey|ha\.key).*
    | priv/(?:known_hosts|authorized_keys|join-tokens\.json|restored\.json)
    | (?:priv/(?:qdevice|lock|restored|ha-fence|moved-in)|copies|disk-ids|verified|replicated|selftest)/.*
    | ha/(?!(?:resources|groups|rules)\.cfg$).* | firewall/(?:consent|defaults|trial\.json)
    | failures\.jsonl
    | (?:renamed-nodes|removed-nodes|link-change|job-runs|sessions|cluster-update|selftest-report)\.json
    | (?:notification-state|acknowledged-problems)\.json | paused-after-restore | backup-removals\.json
    | sdn/(?:\.lock|gateways\.json) | absences/.* | nodes/[^/]+/(?:missed-rescue|live-restores/.*)
    | nodes/[^/]+/(?:(?:pve|former)-ssl\.\w+|[\w/-]+\.json|moved-in|priv/restored|fenced-guests/.*)""",
    re.VERBOSE,
)
"""The files that are true only of the former cluster's machines and disks."""
_OF_DISKS = ("replaced-disks/{}", "detached-disks/{}")
_OF_GUEST = (
    "identities/{}",
    "priv/cloudinit/{}",
    "firewall/{}.fw",
    "waivers/{}",
    "priv/checks/{}",
    *_OF_DISKS,
)
_OF_ANY_GUEST = re.compile("|".join(each.format(r"\d+") for each in _OF_GUEST))
_PAUSED = {
    replication.FILE: "replication jobs",
    ha.GROUPS: "HA groups",
    ha.RESOURCES: "guests under HA",
    ha.RULES: "HA rules",
}
_WAITING = (*_PAUSED, CLUSTER_FILE, forwards.FILE)
_HEADINGS = {Part.ADOPTED: "Comes back", Part.LATER: "Waits"}


def new_plan() -> Plan:
    """Returns an empty plan with the headings of a restore."""
    return Plan(_HEADINGS)


def check_fresh(edit: Edit) -> None:
    """Raise ``Conflict`` unless this node has nothing that a restore would replace."""
    store = edit.store
    if store.guests() or len(store.membership.nodes) > 1:
        has = "guests" if store.guests() else "other nodes in its cluster"
        raise Conflict(
            f"node '{store.node}' already has {has}; restore on a fresh node, or take single files from "
            "'pvecm settings export'"
        )


def begin(
    edit: Edit, archive: Archive, name: str, present: StorageConfig, plan: Plan, runs: Mapping[str, Run]
) -> None:
    """Bring back the settings of the whole cluster, paused.

    ``present`` has this node's storages. ``runs`` limits the backups of each former node's guests.
    """
    check_fresh(edit)
    move, lost = Move(edit, archive, archive.node, {}, plan), {}
    for vmid, node, path in guests.old_guests(move):
        is_unfinished = re.search(r"(?m)^lock: (?:create|destroyed)$", archive.text(path))
        if not (is_test_vm(vmid) or is_unfinished or _is_selftest(archive, vmid)):
            known = copies.decode(archive.store.get(copies.path(vmid), b""))
            primary = known.primary if known else node
            lost[vmid] = Guest(path, primary, _is_held(archive, node, vmid), runs.get(node))
    own = _adopt_storages(move, present)
    for path, data in archive.store.items():
        if STATE.fullmatch(path) or path in own:
            continue
        waits = path.startswith("nodes/") or path in _WAITING or _OF_ANY_GUEST.fullmatch(path)
        if keyring.is_key_file(path) and edit.text(path) not in ("", archive.text(path)):
            keyring.keep(edit, "replaced", edit.text(path))
        edit.write(waiting(path) if waits else path, data)
    for vmid, guest in lost.items() if archive.text(DEFAULTS_FILE) != TODAYS_DEFAULTS else ():
        text, was_on = archive.text(guest.path), filters_nodes(archive.text)
        edit.update(waiting(guest.path), firewall.with_old_filters(move, vmid, text, was_on=was_on))
    users = UserConfig.parse(archive.text(user_cfg.FILE))
    edit.write(waiting(user_cfg.FILE), archive.text(user_cfg.FILE))
    pools = {id: replace(pool, vms=pool.vms.difference(lost)) for id, pool in users.pools.items()}
    edit.write(
        user_cfg.FILE, replace(users, pools=pools, grants=users.grants - _grants(users, lost)).render()
    )
    cluster, nodes = members.of(archive)
    records.write(edit, Record(name, archive.time, cluster, archive.text(CA), nodes, lost))
    edit.write(PAUSED, "'pvecm settings release' ends the pause.\n")
    plan.add(Part.ADOPTED, f"users ({len(users.users)}) and all other settings, in place of this node's")
    for job in move.sections(scheduler.FILE, scheduler.GUARDS.parse):
        plan.add(Part.ADOPTED, "jobs", job.id)
    plan.add(Part.LEFT_OUT, "the cluster's own certificates, root's password, and the nodes' own network")
    if any(path.startswith("priv/qdevice/") for path in archive.store):
        plan.add(Part.LEFT_OUT, "the QDevice; set it up again when the nodes have joined")
    if archive.text(ha.FENCING).strip():
        plan.add(Part.LEFT_OUT, "the fence devices, which may lead to other machines now; add them again")
    if (before := lenient.from_json(archive.store.get(records.FILE, b""), Record)) and before.guests:
        plan.add(Part.LEFT_OUT, f"guests that had not come back from {before.archive}", *before.guests)


def _is_held(archive: Archive, node: str, vmid: int) -> bool:
    if (data := archive.store.get(RECORD.format(node=node))) is None:
        return False
    return (move := lenient.from_json(data, Waiting)) is None or vmid in move.guests


def _is_selftest(archive: Archive, vmid: int) -> bool:
    matches = (re.fullmatch(r"selftest/(\d+)-(\d+)\.json", path) for path in archive.store)
    return vmid >= 999990000 and any(int(each[1]) <= vmid <= int(each[2]) for each in matches if each)


def _grants(users: UserConfig, vmids: Collection[int]) -> frozenset[Grant]:
    paths = {f"/vms/{vmid}" for vmid in vmids}
    return frozenset(grant for grant in users.grants if grant.path in paths)


def _adopt_storages(move: Move, present: StorageConfig) -> set[str]:
    """Write storage.cfg. A storage that the user has set up here stays. Returns the files that stay."""
    config, own = StorageConfig.parse(move.text(STORAGES)), {STORAGES}
    former = {entry.id: entry for entry in config.entries}
    for entry in present.entries:
        old = former.get(entry.id)
        own |= {p for each in storages.SECRET_FILES if move.edit.exists(p := each.format(name=entry.id))}
        if entry.error or (old and (entry.id, entry.path) == ("local", "/var/lib/vz")):
            continue
        if old and old.type == entry.type:  # it keeps its retention and its encryption
            changes = {key: value for key, value in entry.options.items() if key not in ("content", "nodes")}
            entry = replace(entry, options={**old.options, **changes})
        if entry != old:
            config = (config.remove(entry.id) if old else config).add(entry)
            move.plan.add(Part.PRESENT, "storages that stay as they are set up here", entry.id)
            former.pop(entry.id, None)
    if former:
        move.plan.add(Part.ADOPTED, "storages", *former)
    move.edit.write(STORAGES, config.render())
    return own


def allow_here(edit: Edit, names: Collection[str]) -> None:
    """Let this node use storages that it is known to reach, such as the USB disk of another former node."""
    config, node = StorageConfig.parse(edit.text(STORAGES)), edit.store.node
    for entry in config.entries:
        if entry.id in names and not (entry.error or entry.available_on(node)):
            nodes = {"nodes": joined(entry.options["nodes"], [node])} if entry.nodes else {}
            config = config.update(entry.id, nodes, ("disable",))
    edit.update(STORAGES, config.render())


def unfinished(edit: Edit) -> Record:
    """Returns the record. Raises ``Conflict`` if there is none."""
    if (record := records.read(edit)) is None:
        raise Conflict("no restore of the cluster's settings waits for its release")
    return record


def take_place(edit: Edit, wanted: str, files: ClusterFiles, plan: Plan) -> str:
    """Let this node replace a former one, unless it has done so. Returns that node's name."""
    record, node = unfinished(edit), edit.store.node
    settled = records.former_name(edit, node)
    free = [settled or node] if settled or node in record.members else records.absent_nodes(edit, record)
    old = wanted or (free[0] if len(free) == 1 else "")
    if old not in free:
        choices = " or ".join(free) or "none, because all are back"
        raise ParameterError({"from": f"name the former node whose place '{node}' takes: {choices}"})
    if not settled:
        for file in files.declared if old != node else ():
            if file.rename_node is not None and edit.exists(file.path):
                edit.update(file.path, file.rename_node(edit.text(file.path), old, node))
        _adopt_node(edit, old, node, plan)
    return old


def _adopt_node(edit: Edit, old: str, node: str, plan: Plan) -> None:
    edit.write(RESTORED.format(node=node), f"{old}\n")
    folder = re.compile(rf"nodes/{re.escape(old)}/(?!qemu-server/|lxc/)(.*)")
    paths = [path for path in records.all_waiting(edit) if folder.fullmatch(path) or path == CLUSTER_FILE]
    texts = {path: plain_text.encode(edit.text(waiting(path))) for path in paths}
    move = Move(edit, Archive(old, 0, texts, {}), old, {old: node}, plan)
    if node == edit.store.node:  # another node's rules come with the user's release
        firewall.adopt(move)
    for path in paths:
        if (match := folder.fullmatch(path)) and path not in move.handled:
            move.copy(path, f"nodes/{node}/{match[1]}")
        edit.delete(waiting(path))


def former_config(edit: Edit, vmid: int, guest: Guest) -> GuestConfig:
    """Returns a waiting guest's configuration."""
    return parse_config(vmid, edit.text(waiting(guest.path)), guest.path)


def former_identity(edit: Edit, vmid: int) -> str:
    """Returns the identity that a waiting guest's backups carry."""
    return next(iter(edit.text(waiting(identities.path(vmid))).split()), identities.ORIGINAL)


def is_back(edit: Edit, vmid: int) -> bool:
    """Returns whether a waiting guest was restored from a backup, maybe by hand."""
    file = identities.configuration(edit.store, vmid)
    is_whole = file is not None and parse_config(vmid, file.text, file.path).lock != "create"
    return is_whole and identities.token_of(edit.store, vmid) == former_identity(edit, vmid)


def awaits_conversion(edit: Edit, vmid: int, guest: Guest) -> bool:
    """Returns whether a former template is an ordinary guest now, as it is just after its restore."""
    if (file := identities.configuration(edit.store, vmid)) is None:
        return False
    return former_config(edit, vmid, guest).template and not parse_config(vmid, file.text, file.path).template


def arrive(edit: Edit, with_disks: Collection[int] = (), *, unconverted: bool = False) -> None:
    """Add the guests whose disks have survived. They and the restored ones get their permissions back.

    A restored template waits until it is a template again, unless ``unconverted`` is set.
    """
    record = unfinished(edit)
    adopted = record.guests.keys() & {*with_disks} - owners(edit.store.guests()).keys()
    here = adopted | {
        vmid
        for vmid, guest in record.guests.items()
        if is_back(edit, vmid) and (unconverted or not awaits_conversion(edit, vmid, guest))
    }
    for vmid in here:
        if vmid in adopted:
            config = former_config(edit, vmid, record.guests[vmid])
            config = config.edit({}, frozenset({"lock"})) if config.lock == "backup" else config
            if record.guests[vmid].is_held and not config.lock:
                config = config.edit({"lock": "migrate"})
            edit.write(config.type.config_path(edit.store.node, vmid), config.document.render())
            disk_ids.write(edit, vmid, {})  # no former replica counts for these disks
        for path in (each.format(vmid) for each in _OF_GUEST):
            is_outdated = edit.exists(path) or any(path == each.format(vmid) for each in _OF_DISKS)
            if edit.exists(waiting(path)) and (vmid in adopted or not is_outdated):
                edit.write(path, edit.text(waiting(path)))
            edit.delete(waiting(path))
        edit.delete(waiting(record.guests[vmid].path))
    if here:
        _return_rights(edit, here)
        _return_forwards(edit, here)
        rest = {vmid: guest for vmid, guest in record.guests.items() if vmid not in here}
        records.write(edit, msgspec.structs.replace(record, guests=rest))


def _return_forwards(edit: Edit, vmids: set[int]) -> None:
    """A forward waits for its guest, because it would open a port of a new guest with that id."""
    move = Move(edit, Archive("", 0, {}, {}), "", {})
    taken = {section.id for section in forwards.parse_file(edit.text(forwards.FILE)).sections}
    for section in forwards.parse_file(edit.text(waiting(forwards.FILE))).sections:
        if section.id not in taken and section.options.get("guest", "").lstrip("0") in map(str, vmids):
            move.append(forwards.FILE, section)


def _return_rights(edit: Edit, vmids: set[int]) -> None:
    old, now = (UserConfig.parse(edit.text(path)) for path in (waiting(user_cfg.FILE), user_cfg.FILE))
    free = vmids.difference(*(pool.vms for pool in now.pools.values()))
    pools = {
        id: replace(pool, vms=pool.vms | (old.pools[id].vms & free)) if id in old.pools else pool
        for id, pool in now.pools.items()
    }
    known = {*now.users, *(f"@{group}" for group in now.groups)}
    known |= {f"{id}!{token}" for id, user in now.users.items() for token in user.tokens}
    grants = {grant for grant in _grants(old, vmids) if grant.grantee in known}
    edit.update(user_cfg.FILE, replace(now, pools=pools, grants=now.grants | grants).render())


def release(edit: Edit, files: ClusterFiles, *, forget: bool) -> Plan:
    """End the pause, and add the entries whose guests and nodes are back. ``forget`` gives up the others."""
    arrive(edit, unconverted=forget)
    record, plan, nodes = unfinished(edit), new_plan(), edit.store.membership.nodes
    if edit.exists(PAUSED):
        edit.delete(PAUSED)
        plan.add(Part.ADOPTED, "pruning, starts at boot, and the backups of the settings")
    taken = {records.former_name(edit, node) for node in nodes}
    for node in record.members.keys() & {*nodes} - taken:
        _adopt_node(edit, node, node, plan)
    absent, part = records.absent_nodes(edit, record), Part.LEFT_OUT if forget else Part.LATER
    for label, names in (("nodes that have not joined", absent), ("guests that are not back", record.guests)):
        if names:
            plan.add(part, label, *names)
    homes = {str(id): node for id, node in owners(edit.store.guests()).items() if id not in record.guests}
    if forget:
        _forget(edit, files, record, absent, plan)
    move = Move(edit, Archive("", 0, {}, {}), "", {}, plan)
    is_last = forget or not (absent or record.guests)
    for path in _PAUSED:
        _release_entries(move, path, homes, Part.LEFT_OUT if is_last else Part.LATER)
    if is_last:
        for path in (*map(waiting, records.all_waiting(edit)), *(RESTORED.format(node=n) for n in nodes)):
            edit.delete(path)
        edit.delete(records.FILE)
    return plan


def _forget(edit: Edit, files: ClusterFiles, record: Record, absent: list[str], plan: Plan) -> None:
    nodes = [RemovedNode(name, (), True, edit) for name in absent]
    lost = [RemovedGuest(vmid, purge=True, with_node=True) for vmid in record.guests]
    for path in (ha.GROUPS, ha.RULES):
        declared, text = files.find(path), edit.text(waiting(path))
        assert declared is not None and declared.remove_node is not None
        for node in nodes:
            text = declared.remove_node(text, node) or ""
        for guest in lost:
            text = declared.remove_guest(text, guest) if declared.remove_guest else text
        edit.update(waiting(path), text)
    for node in nodes:
        files.remove_node(node)
        for note in node.notes:
            plan.add(Part.NOTE, note)
    for guest in lost:
        if identities.configuration(edit.store, guest.vmid) is None:
            files.remove_guest(edit, guest)


def _sections(path: str, text: str) -> SectionFile:
    return replication.GUARDS.parse(text) if path == replication.FILE else ha.HaFile.parse(path, text).file


def _release_entries(move: Move, path: str, homes: Mapping[str, str], otherwise: Part) -> None:
    edit, label = move.edit, _PAUSED[path]
    file = rest = _sections(path, edit.text(waiting(path)))
    taken = {section.id for section in _sections(path, edit.text(path)).sections}
    for section in (each for each in file.sections if each.id):
        if section.id not in taken and "remove_job" not in section.options:
            if (entry := _usable(edit, path, section, homes)) is None:
                move.plan.add(otherwise, label, section.id)
                continue
            move.append(path, entry)
            move.plan.add(Part.ADOPTED, label, section.id)
        rest = rest.without(section)
    edit.update(waiting(path), rest.render())


def _usable(edit: Edit, path: str, entry: Section, homes: Mapping[str, str]) -> Section | None:
    """Returns an entry as it fits the cluster now, or ``None`` if it lacks a guest, a node or its group."""
    options, nodes = entry.options, {word.partition(":")[0] for word in words(entry.options.get("nodes", ""))}
    vmids = {sid.partition(":")[2] for sid in ha.members(entry)}
    if path == replication.FILE:
        home = homes.get(vmid := entry.id.partition("-")[0], "")
        # If the guest has come back on the job's target, the job turns round.
        target = next((options[key] for key in ("target", "source") if options.get(key, home) != home), "")
        if not (home and target):
            return None
        entry, nodes, vmids = entry.changed({"source": home, "target": target}), {target}, {vmid}
    elif path == ha.RESOURCES:
        vmids = {entry.id}
        groups = (each.id for each in _sections(ha.GROUPS, edit.text(ha.GROUPS)).sections)
        if "group" in options and options["group"] not in groups:
            return None
    return entry if nodes <= {*edit.store.membership.nodes} and vmids <= homes.keys() else None
