"""Writes the API's changes to the store, and confirms or undoes a change on trial.

await change(ctx, target, lambda edit: edit.update(target.path, new_text), Guard.CHECK)
"""

from __future__ import annotations

import enum
import re
import time
from collections import Counter
from collections.abc import Callable, Iterator

from kvorum.api.declaration import Context
from kvorum.core import plain_text
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import Conflict
from kvorum.host_network.vnets import stored as networks
from kvorum.network.firewall import blocked, edits, stored, trial, vnet_sets
from kvorum.network.firewall.document import Level, Part
from kvorum.network.firewall.large_files import in_worker
from kvorum.network.firewall.last_good import OWN_FILE
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.lockout import Judge
from kvorum.network.firewall.model import MAX_GUEST_RULES, GuestFirewall, Name, Scope
from kvorum.network.firewall.stored import Reader, Target
from kvorum.store import Store, Write
from kvorum.store.edits import Edit, edit_files


class Guard(enum.StrEnum):
    """How a caller wants to be protected from locking themselves out."""

    CHECK = "check"
    UNDO = "undo"


async def change(ctx: Context, target: Target, make: Callable[[Edit], None], guard: Guard | None) -> None:
    """Commit what ``make`` does to a file and its dependents. Adds a warning if the file has errors.

    ``make`` runs in a thread.
    """
    judge = await Judge.of(ctx, target) if guard is Guard.CHECK else None
    config, defaults = ctx.store.guests().get(target.owner), stored.present_defaults(ctx.store)

    def guarded(edit: Edit) -> None:
        # The rules of a guest that is being destroyed must not return.
        if target.level is Level.GUEST and (config is None or not edit.exists(config)):
            raise Conflict(f"guest {target.owner} was removed or has moved; try again")
        make(edit)
        if target.level is Level.GUEST:
            _refuse_too_many(edit, target)
        if judge is not None:
            judge.check(_before(edit), edit.text)
        elif guard is Guard.UNDO:
            _put_on_trial(edit, ctx.identity.name)
        if edit.operations and target.level is not Level.HOST:
            stored.note_defaults(edit, defaults)

    forwards = networks.forwards(ctx.store)
    if target.level is Level.GUEST:
        forwards = tuple(each for each in forwards if str(each.vmid) == target.owner)
    were_blocked = await blocked.blocks(ctx, forwards)
    await edit_files(ctx.store, guarded, who=ctx.identity.name, run=in_worker)
    for forward, block in (await blocked.blocks(ctx, forwards)).items():
        if forward not in were_blocked:
            ctx.warnings.append(block.warning(forward))
    file = await in_worker(lambda: target.resolved(stored.reader(ctx.store)))
    if fatal := [each for each in file.problems if each.fatal]:
        ctx.warnings.append(await _warning_of_error(ctx, target, fatal[0].line, f"{target.path} {fatal[0]}"))


def _before(edit: Edit) -> Reader:
    return lambda path: file.text if (file := edit.original(path)) else ""


def _refuse_too_many(edit: Edit, target: Target) -> None:
    """Raise ``Conflict`` if a guest's rules grow past the limit. An older, longer list may stay."""

    def count(read: Reader) -> int:
        file = target.resolved(read)
        return file.rule_count(stored.cluster(read)) if isinstance(file, GuestFirewall) else 0

    if (rules := count(edit.text)) > MAX_GUEST_RULES and rules > count(_before(edit)):
        raise Conflict(
            f"guest {target.owner} would have {rules} enabled rules with those of its security groups, and "
            f"may have {MAX_GUEST_RULES}; put addresses into an IP set, or remove rules"
        ).because(ErrorCode.FIREWALL_TOO_MANY_RULES, count=rules, limit=MAX_GUEST_RULES)


async def _warning_of_error(ctx: Context, target: Target, line: int, error: str) -> CodedWarning:
    """Returns which rules count while a file has an error, as far as this node knows."""
    loader, cause = ctx.service(Loader), ErrorCode.FIREWALL_FILE_STRICT.cause(file=target.path, line=line)
    await loader.sync()
    files, name = loader.files, OWN_FILE if target.level is Level.HOST else target.path
    if files and target.level is Level.HOST and target.owner != ctx.store.node:
        effect = f"'pve-firewall status' on {target.owner} says which rules count until that is mended"
    elif files and name in files.outdated:
        cause = ErrorCode.FIREWALL_FILE_BROKEN.cause(file=target.path, line=line)
        effect = "until that is mended, the nodes keep the file's last good rules"
    elif files and name in files.strict:
        effect = "there are no last good rules, so a rule that can't be read may block traffic"
    else:
        effect = "mend that before you switch the firewall on"
    return CodedWarning(f"{error}; {effect}", cause)


def refuse_enabling_errors(edit: Edit, target: Target) -> None:
    """Raise ``Conflict`` if an edit switches nodes' rules on that have an error. No good ones would count."""
    was_armed = target.level is Level.HOST or stored.is_armed(edit.store)
    if was_armed and target.resolved(_before(edit)).options.enable:
        return
    for file in (target, *target.dependents):
        if file.level is Level.GUEST or not (resolved := file.resolved(edit.text)).options.enable:
            continue
        if problem := next((each for each in resolved.problems if each.fatal), None):
            raise Conflict(
                f"the firewall stays off, because an error could lock you out: {file.path} {problem}"
            ).because(ErrorCode.FIREWALL_STAYS_OFF, file=file.path, line=problem.line)


def broken_by(edit: Edit, target: Target, name: str) -> Iterator[tuple[str, str]]:
    """Yields the path and the first new error of each file that an edit of a name breaks."""

    def causes(file: Target, read: Reader) -> Counter[str]:
        return Counter(each.cause for each in file.resolved(read).problems if each.fatal)

    before = _before(edit)
    for file in _mentioning(edit, target, name):
        if new := causes(file, edit.text) - causes(file, before):
            yield file.path, next(iter(new))


def refuse_breaking(edit: Edit, target: Target, name: str) -> None:
    """Raise ``Conflict`` if an edit of an alias, an IP set or a group breaks a line that uses it."""
    for path, cause in broken_by(edit, target, name):
        raise Conflict(f"{path} uses '{name}', and would get an error ({cause}); change that first").because(
            ErrorCode.FIREWALL_NAME_IN_USE, name=name, file=path
        )


def users_of_vnet(edit: Edit, vnet: str) -> list[str]:
    """Returns the files whose enabled rules name an IP set of a vnet, and would break without it."""
    cluster = stored.CLUSTER.with_dependents(edit.store)
    names = {f"{vnet.lower()}-{end}" for end in vnet_sets.PARTS}
    return [
        file.path
        for file in _mentioning(edit, cluster, f"sdn/{vnet}-")
        if names.intersection(vnet_sets.in_rules(re.sub(r"(?m)^[ \t]*\|.*", "", edit.text(file.path))))
    ]


def follow_rename(edit: Edit, target: Target, part: Part, old: str, new: str) -> None:
    """Give an alias, an IP set or a group its new name wherever it is used."""
    name = Name(old.lower(), Scope.GUEST if target.level is Level.GUEST else Scope.CLUSTER)
    for file in _mentioning(edit, target, old) if old.lower() != new.lower() else ():
        names = file.names(_before(edit))
        edit.update(file.path, edits.follow_rename(file.document(edit.text), part, name, new, names))


def _mentioning(edit: Edit, target: Target, name: str) -> list[Target]:
    read = stored.reader(edit.store)
    return [file for file in (target, *target.dependents) if name.lower() in read(file.path).lower()]


def _put_on_trial(edit: Edit, user: str) -> None:
    read = _before(edit)
    changes = {
        each.path: trial.Texts(plain_text.encode(read(each.path)), each.data)
        for each in edit.operations
        if isinstance(each, Write)
    }
    pending = trial.decode(edit.original(trial.FILE))
    if pending is not None and (pending.user != user or not stored.trial_left_s(edit.store)):
        raise Conflict(
            f"a change of the firewall by {pending.user} waits for its confirmation; try again in a minute"
        ).because(ErrorCode.FIREWALL_ON_TRIAL, user=pending.user)
    if changes:
        edit.write(trial.FILE, trial.extended(pending, user, time.time(), changes).encode())


async def end_trial(store: Store, ended: trial.Trial, *, keep: bool, who: str) -> bool:
    """Keep or undo the changes on trial. Returns false if that trial is no longer the current one."""

    def end(edit: Edit) -> bool:
        if trial.decode(edit.original(trial.FILE)) != ended:
            return False
        edit.delete(trial.FILE)
        for path, texts in ended.files.items() if not keep else ():
            if (file := edit.original(path)) is not None:  # a destroyed guest's file stays away
                if data := texts.undone(file.data):
                    edit.write(path, data)
                else:
                    edit.delete(path)
        return True

    return await edit_files(store, end, who=who, run=in_worker)
