"""Warns about risky settings for a cluster's votes and links, and says how to fix them.

For example, a QDevice may run as a guest on one of the cluster's nodes. If that node fails, the cluster loses
the votes of both the node and the QDevice.

This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from kvorum.cluster.quorum.shape import Shape


class Caution(NamedTuple):
    """One warning about the cluster's setup. The web interface looks up the translation by ``kind``.

    It is no ``Finding``, because ``pvecm status`` must not import dataclasses.
    """

    kind: str
    message: str
    node: str = ""
    """The node that the warning is about, or "" if it is about the whole cluster."""


def cautions(shape: Shape) -> tuple[Caution, ...]:
    """Returns all warnings about a cluster, the most important first. A single node has none."""
    if len(shape.nodes) < 2:
        return ()
    return (
        *_vote_cautions(shape),
        *_device_cautions(shape),
        *_split_cautions(shape),
        *_option_cautions(shape),
    )


def _vote_cautions(shape: Shape) -> Iterator[Caution]:
    votes = [node.votes for node in shape.nodes]
    if len(set(votes)) == 1 and votes[0] > 1:
        total = sum(votes)
        yield Caution(
            "same-votes",
            f"All {len(votes)} nodes have {votes[0]} votes. This has no advantage, because the majority "
            f"of {total} is {total // 2 + 1}. Use more than one vote only for a node that is to have "
            "more votes than the others (pvecm votes NODE 1).",
        )
    elif len(votes) == 2 and votes[0] == votes[1] and shape.device is None and not shape.rules.two_node:
        yield Caution(
            "two-nodes",
            "Two nodes without a third vote: if either fails, the other is read-only. With a QDevice "
            "(pvecm qdevice setup ADDRESS) or a third node, any one of them may fail.",
        )
    heavy = [node for node in shape.nodes if node.votes > min(votes) and _indispensable(shape, node.votes)]
    for node in heavy:
        yield Caution(
            "heavy-node",
            f"{node.name} has {node.votes} of {shape.total} votes: without it, the other nodes are "
            "read-only. This only makes sense if the other nodes are rarely on.",
            node.name,
        )
        if shape.ha:
            yield Caution(
                "ha-heavy-node",
                f"HA does not survive a failure of {node.name}: the other nodes then have no quorum and "
                "start no guests. HA needs a third node or a QDevice.",
                node.name,
            )
    if shape.ha and not heavy and len(votes) == 2 and shape.device is None:
        yield Caution(
            "ha-two-nodes",
            "HA does not survive a failure of either node: the other node then has no quorum and starts "
            "no guests. HA needs a third node or a QDevice.",
        )


def _indispensable(shape: Shape, votes: int) -> bool:
    """Returns whether a voter with this many votes is needed for every majority."""
    return 2 * (shape.total - votes) <= shape.total


def _device_cautions(shape: Shape) -> Iterator[Caution]:
    device = shape.device
    if device is None:
        return
    if not device.present:
        yield Caution(
            "device-away",
            f"The QDevice does not vote{f' ({device.host})' if device.host else ''}: see "
            "'corosync-qdevice-tool -s' on this node and corosync-qnetd on the other machine.",
        )
    if device.guest_node:
        yield Caution(
            "device-is-guest",
            f"The QDevice runs as a guest on {device.guest_node}: if that node fails, both votes are lost. "
            "Run it on a machine outside this cluster.",
        )
    node_votes = sum(node.votes for node in shape.nodes)
    if device.algorithm == "ffsplit" and len(shape.nodes) % 2:
        yield Caution(
            "device-odd-nodes",
            f"With the QDevice, {len(shape.nodes)} nodes have an even number of votes, so no more nodes "
            "may fail than without it. Remove it (pvecm qdevice remove), or add a node.",
        )
    elif device.votes > 1 and node_votes < shape.needed:
        yield Caution(
            "device-heavy",
            f"The QDevice has {device.votes} of {shape.total} votes: without it, the nodes have no quorum, "
            "even if all of them are online. Set it up again (pvecm qdevice setup ADDRESS --force).",
        )
    elif device.algorithm == "lms" and device.votes != (needed := max(1, node_votes - 1)):
        yield Caution(
            "device-misfit",
            f"The QDevice uses lms with {device.votes} votes, but needs {needed} so that the last of "
            f"{len(shape.nodes)} nodes can continue alone. Set it up again (pvecm qdevice setup ADDRESS "
            "--force).",
        )


def _split_cautions(shape: Shape) -> Iterator[Caution]:
    if shape.total % 2 or len(shape.nodes) < 3 or shape.device or shape.rules.auto_tie_breaker:
        return
    half = shape.total // 2
    sums = {0}
    for node in shape.nodes:
        sums |= {subtotal + node.votes for subtotal in sums}
    if half in sums:
        yield Caution(
            "even-split",
            f"{shape.total} votes can split into two halves of {half}, and then neither half has quorum. "
            "Add a node or a QDevice, so that one half keeps quorum.",
        )


def _option_cautions(shape: Shape) -> Iterator[Caution]:
    if shape.links == 1:
        yield Caution(
            "one-link",
            "The nodes have only one link: a single cable, switch or driver can split the cluster. Add a "
            "second link (pvecm link add).",
        )
    if shape.rules.two_node:
        yield Caution(
            "two-node-option",
            "two_node is set: if two nodes lose their connection, Corosync gives quorum to both, and "
            "Kvorum then changes nothing on either. Remove two_node from corosync.conf.",
        )
    if shape.rules.last_man_standing:
        yield Caution(
            "last-man-standing",
            "last_man_standing is set: some seconds after a failure, Corosync recalculates the votes "
            "needed. So nodes may fail one after another, but not at the same time.",
        )
    if shape.rules.wait_for_all:
        yield Caution(
            "wait-for-all",
            "wait_for_all is set: after all nodes were off, the cluster has no quorum until all nodes "
            "have been online at the same time.",
        )
