"""Determines which guests the backup jobs cover. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from kvorum.api.tasks.schedule import enabled
from kvorum.backup.restore_test.isolation import is_test_vm
from kvorum.core.property_string import flag
from kvorum.core.sections import Section


def covered(
    jobs: Iterable[Section], owners: Mapping[int, str], user_cfg: str, *, include_disabled: bool = False
) -> set[int]:
    """Returns the ids of the guests that the enabled jobs select.

    With ``include_disabled``, disabled jobs count too.

    ``owners`` maps each guest id to its node. ``user_cfg`` is the text of user.cfg, which defines the pools.
    """
    vmids: set[int] = set()
    for job in jobs:
        options = job.options
        if not include_disabled and not enabled(job):
            continue
        if _selects_all(options):
            node = options.get("node")
            candidates = {
                vmid for vmid, owner in owners.items() if node in (None, owner) and not is_test_vm(vmid)
            }
            vmids |= candidates - _parse_vmids(options.get("exclude", ""))
        elif "pool" in options:
            vmids |= _pool_members(user_cfg, options["pool"])
        else:
            vmids |= _parse_vmids(options.get("vmid", ""))
    return vmids


def actually_backed_up(jobs: Iterable[Section], owners: Mapping[int, str], user_cfg: str) -> set[int]:
    """Returns the ids of the guests that the enabled jobs actually back up.

    Unlike ``covered``, this takes into account where a job runs. Suppose that a job runs only on node A, and
    lists a guest that has moved to node B. This function leaves the guest out. ``covered`` still includes the
    guest, so that its backup is reported as overdue.
    """
    return {
        vmid
        for job in jobs
        for vmid in covered([job], owners, user_cfg)
        if job.options.get("node") in (None, owners.get(vmid))
    }


def selections(options: Mapping[str, str]) -> int:
    """Returns how many of the options ``vmid``, ``pool`` and ``all`` a job uses to select its guests.

    A valid job uses exactly one. ``exclude`` counts as ``all``, and ``all 0`` does not count.
    """
    return sum(("vmid" in options, "pool" in options, _selects_all(options)))


def replaced_selections(changes: Mapping[str, str]) -> set[str]:
    """Returns the options that a job loses because ``changes`` select its guests in another way."""
    if not selections(changes):
        return set()
    replaced: set[str] = set()
    for names in (("vmid",), ("pool",), ("all", "exclude")):
        if not selections({name: changes[name] for name in names if name in changes}):
            replaced |= set(names) - changes.keys()
    return replaced


def _selects_all(options: Mapping[str, str]) -> bool:
    return "exclude" in options or flag(options.get("all"), invalid=False)


def _parse_vmids(text: str) -> set[int]:
    return {int(word) for word in re.split(r"[,;\s]+", text) if word.isdecimal()}


def _pool_members(user_cfg: str, pool: str) -> set[int]:
    """Returns the ids of a pool's guests.

    ``user_cfg`` is the text of user.cfg, in which a pool is a line ``pool:ID:comment:vmids:storages:``.
    """
    for line in user_cfg.splitlines():
        parts = line.split(":")
        if len(parts) > 3 and parts[0] == "pool" and parts[1] == pool:
            return _parse_vmids(parts[3])
    return set()


def lacks_offsite(job: Section) -> bool:
    """Returns whether a job could copy to a place off site, and has none."""
    return not {"dumpdir", "offsite-storage"} & job.options.keys()
