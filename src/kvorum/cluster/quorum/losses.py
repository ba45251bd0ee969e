"""Finds the sets of voters that can end quorum by failing, or restore it by returning. Does no I/O.

Only the smallest sets are listed. Interchangeable voters, such as nodes with equal votes, form a
group. For example, the single result "any 16 of 32" stands for 600 million sets.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from kvorum.cluster.quorum.shape import DEVICE, Shape, Voter, has_quorum

MAX_COMBINATIONS = 20_000
"""The maximum number of combinations to try in a search for sets of voters that end or restore quorum.

A search reaches this limit if the nodes have many different numbers of votes. Its results are then
incomplete.
"""


class Choice(NamedTuple):
    """A selection of voters: any ``count`` of the voters in ``names``, such as "any 2 of a, b, c"."""

    count: int  # type: ignore[assignment]  # hides the method of tuples
    names: tuple[str, ...]


type Sets = tuple[tuple[Choice, ...], ...]
"""Alternative sets of voters: the outer tuple means "or", and each inner tuple means "and"."""


def losses(shape: Shape) -> Sets:
    """Returns the smallest sets of online voters whose simultaneous failure ends quorum.

    The result is empty if the cluster has no quorum now.
    """
    if not has_quorum(shape, shape.present_nodes, device=shape.device_present):
        return ()

    def ends_quorum(failed: frozenset[str]) -> bool:
        return not has_quorum(
            shape, shape.present_nodes - failed, device=shape.device_present and DEVICE not in failed
        )

    return _smallest_sets(_voter_groups(shape, present=True), ends_quorum)


def restoring_sets(shape: Shape) -> Sets:
    """Returns the smallest sets of missing voters whose return restores quorum.

    The result is empty if the cluster has quorum, or if even the return of all voters would not restore it.
    """
    if has_quorum(shape, shape.present_nodes, device=shape.device_present):
        return ()

    def restores_quorum(returned: frozenset[str]) -> bool:
        return has_quorum(
            shape,
            shape.present_nodes | (returned - {DEVICE}),
            device=shape.device_present or DEVICE in returned,
        )

    return _smallest_sets(_voter_groups(shape, present=False), restores_quorum)


def _voter_groups(shape: Shape, *, present: bool) -> list[tuple[str, ...]]:
    """Returns groups of interchangeable voters, such as nodes with the same number of votes.

    If ``present`` is true, the online voters are grouped. If it is false, the missing voters are grouped. The
    nodes with the most votes come first. The QDevice is a group of its own, and comes last.
    """
    nodes = [node for node in shape.nodes if node.present is present]
    groups: dict[tuple[int, bool], list[str]] = {}
    for node in nodes:
        groups.setdefault((-node.votes, _breaks_ties(shape, node)), []).append(node.name)
    node_groups = [tuple(groups[key]) for key in sorted(groups)]
    device = shape.device is not None and shape.device.present is present
    return [*node_groups, (DEVICE,)] if device else node_groups


def _breaks_ties(shape: Shape, node: Voter) -> bool:
    return shape.rules.auto_tie_breaker and node is shape.nodes[0]


def _smallest_sets(groups: Sequence[tuple[str, ...]], suffices: Callable[[frozenset[str]], bool]) -> Sets:
    results: list[tuple[int, ...]] = []
    attempts = 0
    for size in range(1, sum(map(len, groups)) + 1):
        has_candidates = False
        for counts in _counts([len(group) for group in groups], size):
            attempts += 1
            if attempts > MAX_COMBINATIONS:
                return _to_sets(groups, results or [_greedy_set(groups, suffices)])
            if any(all(c >= f for c, f in zip(counts, smaller, strict=True)) for smaller in results):
                continue
            has_candidates = True
            if suffices(
                frozenset(n for group, count in zip(groups, counts, strict=True) for n in group[:count])
            ):
                results.append(counts)
        if not has_candidates:
            break
    return _to_sets(groups, results)


def _to_sets(groups: Sequence[tuple[str, ...]], results: Sequence[tuple[int, ...]]) -> Sets:
    return tuple(
        tuple(Choice(count, group) for group, count in zip(groups, counts, strict=True) if count)
        for counts in results
    )


def _greedy_set(
    groups: Sequence[tuple[str, ...]], suffices: Callable[[frozenset[str]], bool]
) -> tuple[int, ...]:
    """Pick voters from ``groups`` one by one, until ``suffices`` returns true for the picked set.

    Each group contains interchangeable voters. Picking starts with the first group, whose nodes have the most
    votes. Returns how many voters were picked from each group.
    """
    counts = [0] * len(groups)
    taken: set[str] = set()
    for index, name in ((index, name) for index, group in enumerate(groups) for name in group):
        if suffices(frozenset(taken)):
            break
        taken.add(name)
        counts[index] += 1
    return tuple(counts)


def _counts(sizes: Sequence[int], total: int) -> Iterator[tuple[int, ...]]:
    """Returns every way to take ``total`` voters from groups of these sizes."""
    if not sizes:
        if total == 0:
            yield ()
        return
    rest = sum(sizes[1:])
    for count in range(min(sizes[0], total), max(0, total - rest) - 1, -1):
        for others in _counts(sizes[1:], total - count):
            yield (count, *others)
