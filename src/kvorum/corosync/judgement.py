"""Decides whether a new corosync.conf may replace the running one, before it is distributed. Pure.

The text must be valid, and three further conditions must hold:

1. Corosync applies the change without a restart (``fixed``).
2. The present nodes keep their majority.
3. Every majority of the old votes shares a voter with every majority of the new ones.

The third condition matters for a node that is cut off during the change. It still counts the old votes while
the others count the new ones, and two partitions without a common member could both continue. Changing one
node by one vote always meets this condition, so larger changes are made in such steps.
"""

from __future__ import annotations

from collections.abc import Collection, Set
from dataclasses import dataclass

from kvorum.corosync.configuration import Configuration
from kvorum.corosync.document import DocumentError
from kvorum.corosync.fixed import ignored, moved

BY_HAND = (
    "copy the new file to /etc/corosync/corosync.conf on every node, then run 'systemctl restart "
    "corosync' on all of them; the cluster then adopts it"
)
"""The instructions that tell an administrator how to apply a change that needs a restart of Corosync."""


@dataclass(frozen=True, slots=True)
class Judgement:
    """The result of checking a new corosync.conf. Any entry in ``errors`` forbids the change."""

    errors: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def judge(
    old: Configuration | None,
    new_text: str,
    present: Set[int] = frozenset(),
    *,
    behind: Collection[str] = (),
    kept: bool = False,
    force: bool = False,
    spread: bool = False,
) -> Judgement:
    """Checks whether ``new_text`` may replace ``old``. ``present`` contains the ids of the online nodes.

    The new text must be valid, have a higher version, and keep the cluster's name. It must list every online
    node under its old id, and the online nodes must still have a majority. If ``present`` is empty, the
    checks that depend on it are skipped.

    - ``behind`` names the online nodes that don't run ``old`` yet. Any such node forbids the change.
    - ``kept`` requires that the offline nodes stay in the file, too.
    - ``force`` skips the checks of the majority and of ``behind``.
    - ``spread`` means that the cluster already uses the new text. Changes that a running Corosync ignores are
      then allowed, because this node must not fall behind the others.
    """
    try:
        new = Configuration.read(new_text)
    except DocumentError as error:
        return Judgement((str(error),))
    if old is None or new.text == old.text:
        return Judgement()
    errors: list[str] = []
    if new.config_version <= old.config_version:
        errors.append(
            f"corosync.conf: config_version is {new.config_version}, but the running cluster has "
            f"{old.config_version}; increase it with each change"
        )
    if new.cluster_name != old.cluster_name:
        errors.append(
            f"corosync.conf: the name of the cluster can't change ('{old.cluster_name}' to "
            f"'{new.cluster_name}')"
        )
    errors += _nodes(old, new, present, kept=kept)
    errors += _links(old, new)
    if not spread and (settings := ignored(old, new)):
        errors.append(f"corosync.conf: corosync only reads {', '.join(settings)} when it starts; {BY_HAND}")
    if not force:
        errors += _present(old, new, present, behind)
    if present and (sides := _two_majorities(old, new)):
        errors.append(
            "corosync.conf: the change is too large for one step: if the nodes lost their connection "
            f"during it, {sides[0]} would have quorum by the old votes and {sides[1]} by the new ones. "
            "Change one node by one vote at a time, as 'pvecm votes' does"
        )
    return Judgement(tuple(errors))


def _nodes(old: Configuration, new: Configuration, present: Set[int], *, kept: bool) -> list[str]:
    errors = []
    for node in old.nodes:
        now = new.node(node.name)
        other = next((one.name for one in new.nodes if one.nodeid == node.nodeid), "")
        if now is None and other and node.nodeid in present:
            errors.append(
                f"corosync.conf: node '{node.name}' is running, but missing in the new file, where "
                f"'{other}' has its nodeid; to rename a node, use 'pvecm rename {node.name} {other}'"
            )
        elif now is None and node.nodeid in present:
            errors.append(
                f"corosync.conf: node '{node.name}' is running, but missing in the new file; shut it "
                "down first"
            )
        elif now is None and kept:
            errors.append(
                f"corosync.conf: node '{node.name}' is missing in the new file; to remove a node, use "
                f"'pvecm delnode {node.name}'"
            )
        if now is not None and now.nodeid != node.nodeid:
            errors.append(f"corosync.conf: node '{node.name}' can't change its nodeid {node.nodeid}")
    return errors


def _links(old: Configuration, new: Configuration) -> list[str]:
    """Returns an error message for each problem with links or addresses that Corosync would refuse."""
    errors = []
    if lacking := [node.name for node in new.nodes if 0 not in node.addresses and 0 in old.links]:
        errors.append(
            f"corosync.conf: node {', '.join(lacking)} has no ring0_addr, which corosync needs to "
            "identify nodes and count their votes"
        )
    for link in new.links:
        without = [node.name for node in new.nodes if link not in node.addresses]
        if link and without:
            errors.append(
                f"corosync.conf: node {', '.join(without)} has no ring{link}_addr; all nodes need the "
                "same links"
            )
    changes = list(moved(old, new))
    for node, link, address in changes[:1]:
        more = f" (and {len(changes) - 1} more)" if len(changes) > 1 else ""
        errors.append(
            f"corosync.conf: node '{node.name}' has another address on link {link}{more}, which corosync "
            f"can't change while it runs; use 'pvecm link set {node.name} --link{link} {address}', or, "
            f"if all nodes already have their new addresses, {BY_HAND}"
        )
    return errors


def _present(old: Configuration, new: Configuration, present: Set[int], behind: Collection[str]) -> list[str]:
    errors = []
    votes = sum(node.votes for node in new.nodes if node.nodeid in present)
    if present and votes + (new.device.votes if new.device else 0) < new.quorum:
        errors.append(
            f"corosync.conf: the nodes that are online would have {votes} of the {new.quorum} votes "
            "needed, so nothing could be changed any more; start the other nodes first"
        )
    if behind:
        errors.append(
            f"corosync.conf: {', '.join(sorted(behind))} did not confirm that it runs version "
            f"{old.config_version} of corosync.conf; check pvedaemon there, or try again in a moment"
        )
    return errors


def _two_majorities(old: Configuration, new: Configuration) -> tuple[str, str] | None:
    """Looks for two disjoint sets of voters, one with a majority of the old votes and one of the new.

    Returns both sets as text, such as ``n1 and n2``, or ``None`` if there are no such sets. A QDevice that is
    being added or removed is ignored, because its vote only counts after a settling time
    (store/protocol/views).
    """
    was = old.device.votes if old.device else 0
    device = was if new.device and was == new.device.votes else 0
    names = sorted({node.name for node in (*old.nodes, *new.nodes)})
    old_total = sum(node.votes for node in old.nodes) + device
    new_total = sum(node.votes for node in new.nodes) + device
    for with_old in {0, device}:
        # A knapsack over the nodes: for each number of old votes on one side, the most new votes on the
        # other.
        best: dict[int, tuple[int, tuple[str, ...]]] = {with_old: (device - with_old, ())}
        for name in names:
            before, after = old.node(name), new.node(name)
            mine, theirs = before.votes if before else 0, after.votes if after else 0
            grown: dict[int, tuple[int, tuple[str, ...]]] = {}
            for gathered, (left, side) in best.items():
                for key, value in (
                    (gathered + mine, (left, (*side, name))),
                    (gathered, (left + theirs, side)),
                ):
                    if key not in grown or grown[key][0] < value[0]:
                        grown[key] = value
            best = grown
        for gathered, (left, side) in best.items():
            if 2 * gathered > old_total and 2 * left > new_total:
                others = [name for name in names if name not in side]
                return _named(side, with_old), _named(others, device - with_old)
    return None


def _named(nodes: Collection[str], device: int) -> str:
    return " and ".join([*nodes, *(["the QDevice"] if device else [])])
