"""Plans how a guest goes back to an entry of its timeline, and says what that does. Does no I/O.

The page and the command show this plan, and the server carries it out. So nothing else chooses the operation
or names a loss.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Literal

import msgspec

from kvorum.core.error_codes import Cause
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.keep.going_back import Match
from kvorum.core.plain_text import listed
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.references import volume_references
from kvorum.storage.prune import is_of_container
from kvorum.workflows.timeline.model import Entry, Place, Timeline

Way = Literal["snapshot", "replica", "switch", "backup"]
"""A rollback in the guest's own disks, one from its job's target, a switch to other disks, or a restore."""


class Code(StrEnum):
    """What a plan can say."""

    KEPT_AS_SNAPSHOT = "kept-as-snapshot"
    KEPT_FOR_OTHERS = "kept-for-others"
    KEPT_AS_REPLICA = "kept-as-replica"
    KEPT_ON_NODE = "kept-on-node"
    KEPT_AS_UNUSED = "kept-as-unused"
    SAME_SETTINGS = "same-settings"
    MOVES = "moves"
    IN_SYNC = "in-sync"
    OUTDATED = "outdated"
    CREATED = "created"
    FORMER_STORAGES = "former-storages"
    READ_FROM = "read-from"
    FAILED_TEST = "failed-test"
    LEFT_OUT = "left-out"
    DETACHED = "detached"
    UNCHANGED = "unchanged"
    NO_UNDO = "no-undo"
    GONE = "gone"
    MISSING = "missing"
    LITTLE_SPACE = "little-space"
    OTHER_KEY = "other-key"
    PENDING = "pending"
    SHUT_DOWN = "shut-down"
    STOPPED = "stopped"
    RESUMES = "resumes"

    KEPT_BRIEFLY = "kept-briefly"
    NOT_WANTED = "not-wanted"
    NO_SPACE = "no-space"
    NO_SNAPSHOTS = "no-snapshots"
    NO_SNAPSHOTS_NOW = "no-snapshots-now"
    ONLY_NEWEST = "only-newest"
    TOO_MANY = "too-many"
    DAMAGED = "damaged"
    SNAPSHOTS = "snapshots"
    SOME_SNAPSHOTS = "some-snapshots"
    OVERWRITTEN = "overwritten"
    UNSAVED = "unsaved"
    LACKS = "lacks"
    FIREWALL = "firewall"


_LOST = "All later changes are lost"
_SENTENCES = {
    Code.KEPT_AS_SNAPSHOT: "Its present state is kept for a day as a snapshot, so you can undo this.",
    Code.KEPT_FOR_OTHERS: "Its present state is kept for a day, but you lack the right to undo this.",
    Code.KEPT_AS_REPLICA: "Its present disks are kept for a day as a replica, so you can undo this.",
    Code.KEPT_ON_NODE: "Its present disks stay on {names} until you delete them.",
    Code.KEPT_AS_UNUSED: "Its present state can't be kept as a snapshot, so the volumes of {names} stay as "
    "unused disks until you delete them.",
    Code.SAME_SETTINGS: "Its settings stay as they are.",
    Code.MOVES: "It will be on {names}.",
    Code.IN_SYNC: "The replica is in sync, so it has every write that the guest has flushed.",
    Code.OUTDATED: "The replica is from before a failover, a restore or a change of disks.",
    Code.CREATED: "It is created again on {names}.",
    Code.FORMER_STORAGES: "Its disks go to the storages that they had then, unless you add --storage.",
    Code.READ_FROM: "It is restored from {names}; --place chooses another of the backup's places.",
    Code.FAILED_TEST: "This backup has failed its test on {names}, so it may not work.",
    Code.LEFT_OUT: "Backups leave out {names}: that data stays, but you may have to attach it again.",
    Code.DETACHED: "The disk that is {names} now stays as an unused disk.",
    Code.UNCHANGED: "The data of {names} stays as it is now.",
    Code.NO_UNDO: "An undo can't take back later writes to {names}, whose format or storage has no "
    "snapshots.",
    Code.MISSING: "Its kept states will lack {names}, whose volume is missing.",
    Code.LITTLE_SPACE: "Storage {names} may lack the space. If the differences don't fit, nothing is "
    "overwritten.",
    Code.GONE: "The replica's {names} does not come back, because the guest no longer has that disk "
    "attached. A clone of the replica has it.",
    Code.OTHER_KEY: "The disk that is {names} now goes back too, although it had another key then.",
    Code.PENDING: "Its pending changes to {names} are dropped.",
    Code.SHUT_DOWN: "It is shut down first.",
    Code.STOPPED: "It is stopped at once.",
    Code.RESUMES: "It goes on running from the snapshot's memory.",
    Code.KEPT_BRIEFLY: "Storage {names} will probably be nearly full. The present state is then kept for "
    "only a few minutes.",
    Code.NOT_WANTED: f"{_LOST}.",
    Code.NO_SPACE: f"{_LOST}, because there is no space to keep them on {{names}}.",
    Code.NO_SNAPSHOTS: f"{_LOST}, because the format or the storage of {{names}} has no snapshots.",
    Code.NO_SNAPSHOTS_NOW: f"{_LOST}, because a template or a hibernated guest can't get a snapshot.",
    Code.ONLY_NEWEST: f"{_LOST}, because storage {{names}} can only go back to its newest snapshot.",
    Code.TOO_MANY: f"{_LOST}, because the guest has too many snapshots for one more.",
    Code.DAMAGED: f"{_LOST}, because a disk is damaged or missing.",
    Code.SNAPSHOTS: "It loses these snapshots: {names}.",
    Code.SOME_SNAPSHOTS: "It loses the snapshots that the replica lacks.",
    Code.OVERWRITTEN: "The detached or read-only disk {names} goes back too, and its later changes are lost.",
    Code.UNSAVED: "What it has not yet written to its disks is lost, because its memory can't be saved.",
    Code.LACKS: "It goes on without {names}, which the replica lacks.",
    Code.FIREWALL: "The backup's firewall rules replace the present ones for good.",
}


class Effect(msgspec.Struct, frozen=True, kw_only=True):
    """One sentence of a plan. ``names`` are the nodes, storages, disks or snapshots that it names."""

    code: Code
    names: list[str]
    text: str


def effect(code: Code, names: Iterable[str] = ()) -> Effect:
    """Returns a plan's sentence."""
    names, sentence = list(names), _SENTENCES[code]
    if code is Code.SNAPSHOTS and any(
        map(tree.is_point_name, names)
    ):  # earlier replicas lie in the disks too
        sentence = "It loses these earlier states: {names}."
    return Effect(code=code, names=names, text=sentence.format(names=listed(names, 30)))


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """What going back to a state does."""

    state: str
    time: int
    """In Unix seconds; 0 if it is unknown."""
    way: Way
    type: Literal["qemu", "lxc"] | None = None
    """The guest's type. It is unknown for a replica whose guest no longer exists."""
    node: str
    """The node that carries the plan out, and has the guest afterwards."""
    loses: list[Effect]
    """What is lost for good."""
    effects: list[Effect]
    """What else happens."""
    keep: bool | None = None
    """Whether the present state is kept for a day. It is missing if the caller has no choice."""
    start: bool | None = None
    """Whether the guest is started afterwards. It is missing if the guest resumes from saved memory."""
    confirm_off: list[str]
    """The nodes on which the guest may still run. Going back needs ``source-is-off`` for them."""
    digest: str = ""
    """Stands for this plan in the request that carries it out."""
    refusal: str | None = None
    """Names a privilege that the caller lacks for this plan."""
    refusal_cause: Cause | None = None

    def says(self, code: Code) -> bool:
        """Returns whether the plan has a sentence."""
        return any(each.code is code for each in (*self.loses, *self.effects))


@dataclass(frozen=True, slots=True)
class Wishes:
    """What the caller asks for."""

    state: str
    place: str | None = None
    storage: str | None = None
    keep: bool | None = None
    """Without a wish, the present state is kept if that is possible."""
    start: bool | None = None
    source_is_off: bool = False


@dataclass(frozen=True, slots=True)
class Target:
    """The entry to go back to, with the chosen places, and who does that how."""

    entry: Entry
    places: Sequence[Place]
    way: Way
    node: str


@dataclass(frozen=True, slots=True)
class Facts:
    """What the nodes and storages say about the guest."""

    config: GuestConfig | None = None
    """It is ``None`` for a guest that no longer exists."""
    runs: bool = False
    obstacle: Effect | None = None
    """Why the present state can't be kept."""
    in_the_way: Sequence[str] = ()
    """The newer snapshots that the storage needs deleted."""
    primary: str = ""
    """For a switch, the node on which the guest's present disks are sure to stay."""
    to_confirm: Sequence[str] = ()
    has_firewall: bool = False
    may_undo: bool = True
    """Whether the caller may go back to a snapshot."""
    covered: Collection[str] = ()
    """The volumes of which the present state would have a snapshot."""
    must_run: bool = False
    """Whether the guest resumes from a snapshot's memory only if nobody shuts it down, as under HA."""
    saves_memory: bool = False
    """Whether the present state of such a guest can have its memory."""
    replaced: Collection[str] = ()
    """The keys that have got another disk since the backup, or since the guest's last restore."""
    missing: Collection[str] = ()
    """For a restore: the keys whose volumes are missing."""
    lost_volumes: Collection[str] = ()
    """For a restore: all missing volumes, also those of snapshots."""
    as_unused: Sequence[str] = ()
    """The keys whose disks a restore can keep as unused ones, in spite of the ``obstacle``."""
    spared: Collection[str] = ()
    """The keys of a replica in the guest's own disks whose volumes now hold other disks."""
    tight: Sequence[str] = ()
    """The guest's storages on which a replica's data may not fit, or that a restore may fill."""
    match: Match | None = None
    """For a rollback to a replica: which disks get its content."""


def target_of(timeline: Timeline, vmid: int, wishes: Wishes) -> Target:
    """Returns the entry that the caller means. Raises ``KvorumError`` if the guest can't go back to it."""
    state = wishes.state[:200]
    named = [each for each in timeline.entries if each.id == state]
    if not (named := named or [each for each in timeline.entries if each.is_called(state)]):
        where = " on the nodes and storages that answer" if timeline.unseen else ""
        raise KvorumError(f"guest {vmid} has no state '{state}'{where}; its timeline lists the ids")
    placed = [each for each in named if _chosen_places(each, wishes)]
    if len(placed) != 1:
        names = listed(sorted(place.name for each in placed or named for place in each.places))
        problem = "is in several places; choose one of" if placed else f"is not on '{wishes.place}', only on"
        raise ParameterError({"place": f"'{state}' {problem} {names}"})
    (entry,) = placed
    if "go-back" not in entry.actions:
        raise KvorumError(f"guest {vmid} can't go back to '{entry.id}': {_obstacle(entry)}")
    if wishes.storage and entry.kind != "backup":
        raise ParameterError({"storage": f"'{entry.id}' stays on its storages; leave out --storage"})
    places = _chosen_places(entry, wishes)
    if entry.copy and not entry.in_place:
        return Target(entry, places, "switch", places[0].node)
    way: Way = "snapshot" if entry.snapshot else "replica" if entry.copy else "backup"
    return Target(entry, places, way, timeline.node or places[0].node)


def _chosen_places(entry: Entry, wishes: Wishes) -> list[Place]:
    places = [each for each in entry.places if each.volid == wishes.state] or entry.places
    return [each for each in places if wishes.place in (None, each.name, *each.name.split("/"))]


def _obstacle(entry: Entry) -> str:
    if entry.removed_storages:
        return f"it needs the removed storage '{entry.removed_storages[0]}'; add that again"
    if entry.snapshot:
        return "a template can only be cloned" if "clone" in entry.actions else "it is incomplete"
    return "it is of an earlier guest with this id; clone it instead" if entry.earlier else "it is in sync"


def plan_of(timeline: Timeline, target: Target, wishes: Wishes, facts: Facts) -> Plan:
    """Returns the plan. Raises ``ParameterError`` if the caller insists on keeping what can't be kept."""
    if wishes.keep and facts.obstacle is not None:
        raise ParameterError({"keep": f"{facts.obstacle.text} To accept that, leave out --keep"})
    entry, way = target.entry, target.way
    start = facts.runs or (way == "switch" and wishes.source_is_off) or bool(facts.to_confirm)
    start = start if wishes.start is None else wishes.start
    has_choice = facts.config is not None and way != "switch" and facts.obstacle is None
    keep = wishes.keep is not False if has_choice else None
    loses, effects = _present_state(way, keep, wishes, facts)
    if way == "snapshot":
        more = _of_snapshot(entry, bool(keep), facts)
    elif way == "backup":
        more = _of_backup(target, wishes, bool(keep), facts)
    elif way == "switch":
        more = _of_switch(target, facts)
    else:
        more = _of_replica(entry, facts)
    loses, effects = loses + more[0], effects + more[1]
    if facts.runs:
        if way == "snapshot":  # HA starts a guest that was just stopped, and none that it has shut down
            is_given_up = not (keep or keeps_settings(entry, facts.config))
            is_stopped = facts.must_run or (is_given_up and (start or bool(entry.memory)))
        else:
            is_stopped = way == "switch" and bool(timeline.failure) and start
        effects.append(effect(Code.STOPPED if is_stopped else Code.SHUT_DOWN))
    if entry.memory:
        effects.append(effect(Code.RESUMES))
    plan = Plan(
        state=entry.id, time=entry.time, way=way, type=timeline.type or _type_of_backup(target),
        node=target.node, loses=loses, effects=effects, keep=keep, start=None if entry.memory else start,
        confirm_off=list(facts.to_confirm),
    )  # fmt: skip
    # The time of a replica that is in sync is the present, and an unchanged guest's newest one is renewed.
    lasting = msgspec.json.encode(msgspec.structs.replace(plan, time=entry.time if entry.snapshot else 0))
    return msgspec.structs.replace(plan, digest=hashlib.sha256(lasting).hexdigest()[:20])


_Said = tuple[list[Effect], list[Effect]]
"""Losses, and other effects."""


def _present_state(way: Way, keep: bool | None, wishes: Wishes, facts: Facts) -> _Said:
    if facts.config is None:
        return [], []
    if way == "switch":
        return [], _naming(Code.KEPT_ON_NODE, [facts.primary] if facts.primary else [])
    if facts.as_unused and wishes.keep is not False:
        return [], [effect(Code.KEPT_AS_UNUSED, facts.as_unused)]
    if facts.obstacle is not None:
        return [facts.obstacle], []
    if keep is False:
        return [effect(Code.NOT_WANTED)], []
    if way == "replica":
        return [], [effect(Code.KEPT_AS_REPLICA)]
    if facts.tight:
        return [effect(Code.KEPT_BRIEFLY, facts.tight)], []
    unsaved = [effect(Code.UNSAVED)] if facts.must_run and not facts.saves_memory else []
    return unsaved, [effect(Code.KEPT_AS_SNAPSHOT if facts.may_undo else Code.KEPT_FOR_OTHERS)]


def keeps_settings(entry: Entry, config: GuestConfig | None) -> bool:
    """A replica behaves the same wherever it lies, also in the guest's own disks.

    If other volumes have replaced those disks, as after a restore, only its settings can attach them again.
    """
    if entry.kind != "restore-point":
        return False
    assert config is not None and entry.snapshot
    present = tree.disks(config)
    attached = {disk.file for disk in present.values()}
    then = tree.snapshot(config, entry.snapshot).disks
    return all(disk.file in attached or key not in present for key, disk in then.items())


def _dropped_changes(config: GuestConfig | None) -> list[Effect]:
    """No snapshot has the pending changes, so going back to other settings can't keep them."""
    return _naming(Code.PENDING, sorted({*config.pending.changes, *config.pending.delete}) if config else [])


def restored_volumes(entry: Entry, facts: Facts) -> list[str]:
    """Returns the volumes that a restore has put in the place of those in the snapshot that undoes it.

    The snapshot of the present state keeps them, so they need not become unused disks.
    """
    config = facts.config
    if config is None or not entry.snapshot or not entry.expires or entry.kind != "snapshot":
        return []
    target = tree.snapshot(config, entry.snapshot)
    then = target.disks | target.whole_disks
    present = {ref.disk.file for ref in volume_references(config, snapshots=False)}
    former = {key for key, disk in then.items() if disk.file not in present and key not in facts.replaced}
    needed = {disk.file for disk in then.values()}
    return [
        disk.file for key, disk in tree.disks(config).items() if key in former and disk.file not in needed
    ]


def _of_replica(entry: Entry, facts: Facts) -> _Said:
    match, effects = facts.match, [effect(Code.SAME_SETTINGS)]
    if match is None:
        return [], effects + _naming(Code.UNCHANGED, _lacking_disks(entry))
    moved = [new for old, new in match.targets.items() if new != old]
    unchanged = sorted({*_lacking_disks(entry), *match.unchanged}.difference(match.targets.values()))
    effects += _naming(Code.OTHER_KEY, moved) + _naming(Code.GONE, match.gone)
    effects += _naming(Code.LITTLE_SPACE, facts.tight)
    return [], effects + _naming(Code.UNCHANGED, unchanged)


def _of_snapshot(entry: Entry, keep: bool, facts: Facts) -> _Said:
    config = facts.config
    assert config is not None and entry.snapshot, "a snapshot is part of its guest's configuration"
    target = tree.snapshot(config, entry.snapshot)
    then = {disk.file for disk in (target.disks | target.whole_disks).values()}
    then.update(restored_volumes(entry, facts) if keep else ())
    then.difference_update(target.disks[key].file for key in facts.spared)
    attached = {disk.file: key for key, disk in tree.disks(config).items()}
    read_only = {disk.file for disk in target.read_only_disks.values()} - then
    added = [key for volume, key in attached.items() if volume not in then | read_only]
    others = [*tree.left_out(config), *tree.bind_mounts(config)]
    others += [key for volume, key in attached.items() if volume in read_only]
    loses = _naming(Code.SNAPSHOTS, facts.in_the_way)
    # The guest may have written to a disk that the snapshot has only as its present content.
    whole = {disk.file for disk in target.whole_disks.values()}
    shared = [key for key, disk in (config.disks | config.unused).items() if disk.file in whole]
    no_undo = _without_undo([*added, *shared] if keep else [], facts)
    others += shared
    if keeps_settings(entry, config):
        effects = [effect(Code.SAME_SETTINGS), *_naming(Code.GONE, sorted(facts.spared))]
        return loses, effects + _naming(Code.UNCHANGED, added + others) + no_undo
    written = {disk.file for disk in target.disks.values()}.difference(
        attached, facts.covered if keep else ()
    )
    drives = (config.disks | config.unused).items()
    loses += _naming(Code.OVERWRITTEN, [key for key, disk in drives if disk.file in written])
    effects = _naming(Code.DETACHED, added) + _naming(Code.UNCHANGED, others)
    return loses, effects + no_undo + _dropped_changes(config)


def _without_undo(staying: Collection[str], facts: Facts) -> list[Effect]:
    """Names those of the disks that stay with the guest of which the kept state has no copy of its own."""
    disks = tree.disks(facts.config).items() if facts.config else ()
    keys = [key for key, disk in disks if key in staying and disk.file not in facts.covered]
    return _naming(Code.NO_UNDO, keys)


def _of_backup(target: Target, wishes: Wishes, keep: bool, facts: Facts) -> _Said:
    loses, effects, keeps_snapshots = list[Effect](), list[Effect](), wishes.keep is not False
    if facts.config is None:
        effects.append(effect(Code.CREATED, [target.node]))
    else:
        staying = tree.surviving(facts.config, facts.lost_volumes) if keeps_snapshots else {}
        loses += _naming(
            Code.SNAPSHOTS, [name for name in tree.names_of(facts.config) if name not in staying]
        )
        effects += _naming(Code.MISSING, sorted(facts.missing) if keep or staying else [])
    if facts.has_firewall:
        loses.append(effect(Code.FIREWALL))
    if not wishes.storage:
        effects.append(effect(Code.FORMER_STORAGES))
    effects += _naming(Code.LEFT_OUT, target.entry.detaches or ()) + _dropped_changes(facts.config)
    effects += _naming(Code.DETACHED, sorted(facts.replaced))
    effects += _without_undo([*(target.entry.detaches or ()), *facts.replaced] if keep else [], facts)
    if len(target.places) > 1:
        effects.append(effect(Code.READ_FROM, [target.places[0].name]))
    if (result := target.places[0].verification) is None or result.state == "failed":
        places = target.entry.places
        failed = [each.name for each in places if each.verification and each.verification.state == "failed"]
        effects += _naming(Code.FAILED_TEST, failed)
    return loses, effects


def _of_switch(target: Target, facts: Facts) -> _Said:
    copy = target.entry.copy
    assert copy is not None
    if facts.config is None:
        return [], [effect(Code.CREATED, [target.node])]
    loses = _naming(Code.LACKS, _lacking_disks(target.entry))
    if copy["kind"] != "replica" and copy.get("origin") != "primary":
        loses += _naming(Code.SNAPSHOTS, tree.names_of(facts.config))
    elif "snapshots" in copy.get("lacks", "").split():
        loses.append(effect(Code.SOME_SNAPSHOTS))
    remarks = [effect(code) for code in (Code.IN_SYNC, Code.OUTDATED) if copy.get("remark") == code]
    return loses, [effect(Code.MOVES, [target.node]), *remarks]


def _lacking_disks(entry: Entry) -> list[str]:
    return [key for key in (entry.copy.get("lacks", "") if entry.copy else "").split() if key != "snapshots"]


def _naming(code: Code, names: Sequence[str]) -> list[Effect]:
    return [effect(code, names)] if names else []


def _type_of_backup(target: Target) -> Literal["qemu", "lxc"] | None:
    if (volid := target.places[0].volid) is None:
        return None
    return "lxc" if is_of_container(volid) else "qemu"
