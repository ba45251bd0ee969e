"""Decides whether a new corosync.conf is safe to distribute to the nodes of a running cluster. Does no I/O.

The new file must be valid, and three further conditions must hold:

1. Corosync can apply the change without a restart (see the module ``fixed``).
2. The online nodes keep their majority.
3. Every majority under the old votes has a voter in common with every majority under the new votes.

The third condition matters if the network splits during the change. One partition may still count the old
votes, while the other already counts the new ones. Without this condition, both partitions could have quorum.
Adding or removing a single vote always meets the condition, so larger changes are made one vote at a time.

Adding or removing only the QDevice is exempt from the third condition, because ``pvecm qdevice`` changes all
of the QDevice's votes in one step. If the QDevice has several votes, a split during that step can give both
partitions quorum.
"""

from __future__ import annotations

from collections.abc import Collection, Set
from dataclasses import dataclass

from kvorum.store.corosync.configuration import Configuration
from kvorum.store.corosync.document import DocumentError
from kvorum.store.corosync.fixed import changed_addresses, ignored_changes

RESTART_ADVICE = (
    "copy the new file to /etc/corosync/corosync.conf on every node, then run 'systemctl restart "
    "corosync' on all of them; the cluster then adopts it"
)
"""The advice that error messages give if a change needs a restart of Corosync."""


@dataclass(frozen=True, slots=True)
class Judgement:
    """The result of checking a new corosync.conf. Any entry in ``errors`` forbids the change."""

    errors: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def judge(
    old: Configuration | None,
    new_text: str,
    online_ids: Set[int] = frozenset(),
    *,
    lagging: Collection[str] = (),
    forbid_removal: bool = False,
    force: bool = False,
    already_distributed: bool = False,
) -> Judgement:
    """Check whether ``new_text`` may replace the configuration ``old``, and return the errors.

    The new text must be valid and have a higher ``config_version``. It must keep the cluster's name, the node
    ids, and every online node. The online nodes must still have a majority.

    - ``online_ids`` contains the ids of the online nodes. If it is empty, majorities are not checked.
    - ``lagging`` names the online nodes that may still run an outdated version. They block the change.
    - ``forbid_removal`` requires the new text to keep the offline nodes as well as the online ones.
    - ``force`` ignores ``lagging``, and lets the online nodes lose their majority.
    - ``already_distributed`` means that the other nodes already use the new text, so this node has to
      follow. The text may then change settings that Corosync reads only at startup.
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
    errors += _node_errors(old, new, online_ids, forbid_removal=forbid_removal)
    errors += _link_errors(old, new)
    if not already_distributed and (settings := ignored_changes(old, new)):
        errors.append(
            f"corosync.conf: corosync only reads {', '.join(settings)} when it starts; {RESTART_ADVICE}"
        )
    if not force:
        errors += _online_errors(old, new, online_ids, lagging)
    if online_ids and not _only_adds_or_removes_device(old, new) and (groups := _two_majorities(old, new)):
        errors.append(
            "corosync.conf: the change is too large for one step: if the nodes lost their connection "
            f"during it, {groups[0]} would have quorum by the old votes and {groups[1]} by the new ones. "
            "Change one vote at a time, as 'pvecm votes' does"
        )
    return Judgement(tuple(errors))


def _node_errors(
    old: Configuration, new: Configuration, online_ids: Set[int], *, forbid_removal: bool
) -> list[str]:
    errors = []
    for node in old.nodes:
        new_node = new.node(node.name)
        new_name = next((candidate.name for candidate in new.nodes if candidate.nodeid == node.nodeid), "")
        if new_node is None and new_name and node.nodeid in online_ids:
            errors.append(
                f"corosync.conf: node '{node.name}' is running, but missing in the new file, where "
                f"'{new_name}' has its nodeid; to rename a node, use 'pvecm rename {node.name} {new_name}'"
            )
        elif new_node is None and node.nodeid in online_ids:
            errors.append(
                f"corosync.conf: node '{node.name}' is running, but missing in the new file; shut it "
                "down first"
            )
        elif new_node is None and forbid_removal:
            errors.append(
                f"corosync.conf: node '{node.name}' is missing in the new file; to remove a node, use "
                f"'pvecm delnode {node.name}'"
            )
        if new_node is not None and new_node.nodeid != node.nodeid:
            errors.append(f"corosync.conf: node '{node.name}' can't change its nodeid {node.nodeid}")
    return errors


def _link_errors(old: Configuration, new: Configuration) -> list[str]:
    """Returns error messages for link settings that Corosync would refuse.

    Corosync refuses two things: a node that has no address on one of the links, and an address that differs
    between ``old`` and ``new``.
    """
    errors = []
    if without_link0 := [node.name for node in new.nodes if 0 not in node.addresses and 0 in old.links]:
        errors.append(
            f"corosync.conf: node {', '.join(without_link0)} has no ring0_addr, which corosync needs to "
            "identify nodes and count their votes"
        )
    for link in new.links:
        without = [node.name for node in new.nodes if link not in node.addresses]
        if link and without:
            errors.append(
                f"corosync.conf: node {', '.join(without)} has no ring{link}_addr; all nodes need the "
                "same links"
            )
    changes = list(changed_addresses(old, new))
    for node, link, address in changes[:1]:
        more = f" (and {len(changes) - 1} more)" if len(changes) > 1 else ""
        errors.append(
            f"corosync.conf: node '{node.name}' has another address on link {link}{more}, which corosync "
            f"can't change while it runs; use 'pvecm link set {node.name} --link{link} {address}', or, "
            f"if all nodes already have their new addresses, {RESTART_ADVICE}"
        )
    return errors


def _online_errors(
    old: Configuration, new: Configuration, online_ids: Set[int], lagging: Collection[str]
) -> list[str]:
    errors = []
    votes = sum(node.votes for node in new.nodes if node.nodeid in online_ids)
    if online_ids and votes + (new.device.votes if new.device else 0) < new.quorum:
        errors.append(
            f"corosync.conf: the nodes that are online would have {votes} of the {new.quorum} votes "
            "needed, so nothing could be changed any more; start the other nodes first"
        )
    if lagging:
        errors.append(
            f"corosync.conf: {', '.join(sorted(lagging))} did not confirm that it runs version "
            f"{old.config_version} of corosync.conf; check pvedaemon there, or try again in a moment"
        )
    return errors


def _only_adds_or_removes_device(old: Configuration, new: Configuration) -> bool:
    """Returns whether the change adds or removes the QDevice, and leaves the votes of all nodes unchanged."""
    old_votes, new_votes = ({node.name: node.votes for node in config.nodes} for config in (old, new))
    return (old.device is None) != (new.device is None) and old_votes == new_votes


def _two_majorities(old: Configuration, new: Configuration) -> tuple[str, str] | None:
    """Returns two groups of voters that could both have quorum during the change, or ``None``.

    The groups have no voter in common. The first has a majority under the old votes, and the second has a
    majority under the new votes. Each group is returned as text, such as ``n1 and n2``.

    A QDevice counts as a voter.
    """
    old_device_votes = old.device.votes if old.device else 0
    new_device_votes = new.device.votes if new.device else 0
    names = sorted({node.name for node in (*old.nodes, *new.nodes)})
    for first_device_votes, second_device_votes in ((0, new_device_votes), (old_device_votes, 0)):
        # Split the nodes into two sides, as in the knapsack problem. ``best`` maps each possible sum of old
        # votes on the first side to the highest sum of new votes on the second side, and to the nodes of
        # the first side.
        best: dict[int, tuple[int, tuple[str, ...]]] = {first_device_votes: (second_device_votes, ())}
        for name in names:
            before, after = old.node(name), new.node(name)
            old_votes, new_votes = before.votes if before else 0, after.votes if after else 0
            extended: dict[int, tuple[int, tuple[str, ...]]] = {}
            for old_sum, (new_sum, side) in best.items():
                for key, value in (
                    (old_sum + old_votes, (new_sum, (*side, name))),
                    (old_sum, (new_sum + new_votes, side)),
                ):
                    if key not in extended or extended[key][0] < value[0]:
                        extended[key] = value
            best = extended
        for old_sum, (new_sum, side) in best.items():
            if 2 * old_sum > old.total_votes and 2 * new_sum > new.total_votes:
                others = [name for name in names if name not in side]
                return _format_voters(side, first_device_votes), _format_voters(others, second_device_votes)
    return None


def _format_voters(nodes: Collection[str], device: int) -> str:
    return " and ".join([*nodes, *(["the QDevice"] if device else [])])
