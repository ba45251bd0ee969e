"""Edits the HA configuration files. Each edit is one store transaction.

    def edit(files: Draft) -> None:
        files.resources = files.resources.removed("vm:100")

    await change(store, edit, who="root@pam")

The module also queues orders for the HA manager (``queue_order``).
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from dataclasses import dataclass, replace

from kvorum.cluster.votes import taken_from_ha
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.guests.placement.affinity import Constraints, NodeAffinity, compile_rules, group_rules
from kvorum.ha.manager import status_file
from kvorum.ha.manager.orders import ArmOrder, Order, render_order
from kvorum.ha.model import ManagerStatus, Request, Resource, vmid_of
from kvorum.ha.settings import config
from kvorum.ha.settings.config import GROUPS, RESOURCES, RULES, HaFile
from kvorum.store import (
    Edit,
    File,
    Store,
    edit_file,
    edit_files,
)

COMMANDS = "ha/crm_commands"


@dataclass(slots=True)
class Draft:
    """An editable copy of the HA files. To change a file, assign its new content to the attribute."""

    resources: HaFile
    rules: HaFile
    groups: HaFile

    def constraints(self, nodes: tuple[str, ...]) -> Constraints:
        """Returns the combined constraints of rules and groups. ``nodes`` lists all nodes of the cluster."""
        return compile_rules([*config.rules(self.rules).entries.values(), *self.of_groups()], nodes)

    def of_groups(self) -> list[NodeAffinity]:
        """Returns the groups, converted to node rules.

        For example, the group ``fast`` becomes the rule ``ha-group-fast``. The group is skipped if rules.cfg
        already has a rule with that name.
        """
        resources: list[Resource] = list(config.resources(self.resources).entries.values())
        rule_names = {section.id for section in self.rules.file.sections}
        rules = group_rules(config.groups(self.groups).entries.values(), resources)
        return [rule for rule in rules if rule.id not in rule_names]


def read(store: Store) -> Draft:
    """Returns the HA files as they are now."""
    return Draft(*(read_file(store, path) for path in (RESOURCES, RULES, GROUPS)))


def read_file(store: Store, path: str) -> HaFile:
    """Returns one of the HA files as it is now."""
    file = store.read(path)
    return _parsed(path, file.text if file is not None else "")


@functools.lru_cache(maxsize=4)
def _parsed(path: str, text: str) -> HaFile:
    return HaFile.parse(path, text)


def read_status(store: Store) -> ManagerStatus:
    """Returns the status that the HA manager has saved. Raises ``KvorumError`` if it can't be read."""
    return parse_record(store.read(status_file.FILE))


def parse_record(file: File | None) -> ManagerStatus:
    """Parse the HA manager's status file.

    A missing file gives an empty status. An invalid file raises ``KvorumError``.
    """
    try:
        return status_file.parse_status(file.text if file is not None else "")
    except ValueError as error:
        raise KvorumError(f"Can't read the record of the HA manager: {error}") from None


async def change[T](
    store: Store, edit: Callable[[Draft], T], *, who: str, path: str = "", digest: str | None = None
) -> T:
    """Apply ``edit`` to the current HA files, and write all its changes in one transaction.

    If ``digest`` is given, the file at ``path`` must still have this SHA-1. Errors from ``edit`` and
    ``Store.transact`` are passed on.
    """

    def change_files(files: Edit) -> T:
        files.check_digest(path, digest)
        before = [HaFile.parse(name, files.text(name)) for name in (RESOURCES, RULES, GROUPS)]
        draft = Draft(*before)
        result = edit(draft)
        for old, new in zip(before, (draft.resources, draft.rules, draft.groups), strict=True):
            if new is not old:
                files.write(new.path, new.render())
        if store.names(taken_from_ha.FOLDER):
            for vmid in ignored_guests(before[0]).keys() - ignored_guests(draft.resources).keys():
                files.delete(taken_from_ha.path(vmid))
        return result

    return await edit_files(store, change_files, who=who)


def ignored_guests(resources: HaFile) -> dict[int, str]:
    """Returns the resource id of each guest with the requested state ``ignored``."""
    entries = config.resources(resources).entries
    return {vmid_of(sid): sid for sid, each in entries.items() if each.request is Request.IGNORED}


def forget(files: Draft, sid: str, *, purge: bool = True) -> None:
    """Remove a resource. ``purge`` also removes it from all rules, and deletes rules that become empty."""
    files.resources = files.resources.removed(sid)
    for section in files.rules.file.sections if purge else ():
        if (rule := config.without_member(section, sid)) is None:
            files.rules = replace(files.rules, file=files.rules.file.without(section))
        elif rule is not section:
            files.rules = replace(files.rules, file=files.rules.file.replaced(section, rule))


def is_arm_pending(store: Store) -> bool:
    """Returns whether an order to arm HA is waiting for the manager."""
    file = store.read(COMMANDS)
    return file is not None and render_order(ArmOrder(None)) in file.text.splitlines()


def require_armed(store: Store, action: str) -> None:
    """Check that HA is armed or about to be armed. Raises ``KvorumError`` otherwise.

    Call this before you queue an order, because a disarmed manager drops orders. ``action`` describes the
    order in the error message, for example ``move vm:100``.
    """
    if read_status(store).disarm is not None and not is_arm_pending(store):
        raise KvorumError(
            f"Can't {action} while HA is disarmed; run 'ha-manager crm-command arm-ha' first."
        ).because(ErrorCode.HA_DISARMED)


async def queue_order(store: Store, order: Order, *, who: str) -> None:
    """Queue an order for the HA manager, which processes all queued orders in its next round.

    Raises the errors of ``Store.transact``.
    """

    def append(queued: str) -> str:
        if queued and not queued.endswith("\n"):
            queued += "\n"
        return f"{queued}{render_order(order)}\n"

    await edit_file(store, COMMANDS, append, who=who)
