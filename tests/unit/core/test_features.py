"""Tests which features a cluster with mixed versions may use, and the error messages."""

from __future__ import annotations

import pytest

from kvorum.core import features
from kvorum.core.features import (
    Advertised,
    Feature,
    NodeVersion,
    NodeVersions,
    parse_version_file,
    render_version_file,
)

HA = Feature("ha", "High availability", "0.7")
NEW, OLD = Advertised("0.7.0", ("ha",)), Advertised("0.6.0")


def cluster(*advertised: Advertised, off: tuple[str, ...] = ()) -> NodeVersions:
    names = [f"n{number}" for number in range(1, len(advertised) + 1)]
    nodes = [
        NodeVersion(name, name not in off, version) for name, version in zip(names, advertised, strict=True)
    ]
    return NodeVersions(tuple(nodes))


def test_a_feature_that_all_nodes_have_may_be_used() -> None:
    both = cluster(NEW, NEW)
    assert both.all_have(HA)
    assert both.missing_feature_message(HA) == ""


@pytest.mark.parametrize(
    ("nodes", "message"),
    [
        (cluster(NEW, NEW, OLD), "High availability needs Kvorum 0.7 on all nodes; n3 has 0.6.0."),
        (cluster(NEW, OLD, OLD), "High availability needs Kvorum 0.7 on all nodes; n2 and n3 have 0.6.0."),
        (
            cluster(NEW, OLD, Advertised("0.6.1"), OLD),
            "High availability needs Kvorum 0.7 on all nodes; n2 and n4 have 0.6.0, n3 has 0.6.1.",
        ),
        (
            cluster(NEW, Advertised()),
            "High availability needs Kvorum 0.7 on all nodes; n2 has not reported its version yet.",
        ),
        (
            cluster(NEW, OLD, OLD, off=("n3",)),
            "High availability needs Kvorum 0.7 on all nodes; n2 has 0.6.0, n3 is off and last had 0.6.0. "
            "Upgrade n3 after the next start, or remove it from the cluster (pvecm delnode).",
        ),
        (
            cluster(NEW, Advertised(), off=("n2",)),
            "High availability needs Kvorum 0.7 on all nodes; n2 is off and has not reported its version. "
            "Upgrade n2 after the next start, or remove it from the cluster (pvecm delnode).",
        ),
    ],
)
def test_the_nodes_that_must_be_upgraded_first_are_named(nodes: NodeVersions, message: str) -> None:
    assert not nodes.all_have(HA)
    assert nodes.missing_feature_message(HA) == message


def test_an_offline_node_counts_with_its_last_known_features() -> None:
    assert cluster(NEW, NEW, off=("n2",)).all_have(HA)
    assert not cluster(NEW, OLD, off=("n2",)).all_have(HA)


@pytest.mark.parametrize(
    ("nodes", "message"),
    [
        (cluster(NEW, NEW), ""),
        (cluster(NEW, Advertised()), ""),
        (cluster(Advertised()), ""),
        (
            cluster(OLD, NEW, OLD),
            "The nodes have different versions of Kvorum: n2 has 0.7.0, n1 and n3 have 0.6.0. "
            "Upgrade n1 and n3 to 0.7.0.",
        ),
        (
            cluster(Advertised("0.10.0"), Advertised("0.9.1")),
            "The nodes have different versions of Kvorum: n1 has 0.10.0, n2 has 0.9.1. Upgrade n2 to 0.10.0.",
        ),
    ],
)
def test_different_versions_are_reported_with_the_nodes_to_upgrade(nodes: NodeVersions, message: str) -> None:
    assert nodes.version_mismatch_message() == message


@pytest.mark.parametrize("advertised", [NEW, OLD, Advertised("0.7.0", ()), Advertised("0.7.0", ("a", "b"))])
def test_a_note_survives_a_round_trip(advertised: Advertised) -> None:
    assert parse_version_file(render_version_file(advertised)) == advertised


@pytest.mark.parametrize("text", ["", "{", "[]", "7", '{"features": []}', '{"version": "1", "features": 3}'])
def test_an_unreadable_note_is_ignored(text: str) -> None:
    assert parse_version_file(text) == Advertised()


def test_a_note_of_a_later_version_may_hold_more() -> None:
    assert parse_version_file('{"version": "0.8.0", "features": ["x"], "more": {}}') == Advertised(
        "0.8.0", ("x",)
    )


def test_a_node_advertises_its_features_and_all_that_the_previous_release_checks() -> None:
    checked = """
        api-quirks backup-places client-types disk-states dotted-variables filter-nodes forward-ranges
        patient-timing quiet-runs second-copies selftest settings-backup sleep small-mtu snapshot-jobs
        networks state-index thinned-points
    """
    expected = [*checked.split(), *(feature.name for feature in features.FEATURES)]
    assert sorted(features.own_advertised("0.7.0").features) == sorted(set(expected)) == sorted(expected)
