"""Tests that a link change is split into versions of corosync.conf that Corosync can apply."""

from __future__ import annotations

import pytest
from relink_world import NODES, configuration

from kvorum.cluster.links.change import (
    Change,
    added,
    addresses_of,
    moved,
    recovery_change,
    refusals,
    removed,
)
from kvorum.cluster.links.pending_change import PendingLinkChange
from kvorum.cluster.links.readdress import Readdress
from kvorum.store.corosync import Configuration, ConfiguredNode

ONLINE = set(NODES)
NEW = {"n1": "10.2.0.1", "n2": "10.2.0.2", "n3": "10.2.0.3"}


def versions_of(config: Configuration, change: Change) -> list[Configuration]:
    """Returns the successive versions of corosync.conf that carry out the change."""
    versions = []
    while (new := change.next_version(config)) is not None:
        versions.append(new)
        config = new
        assert len(versions) < 4
    return versions


def test_an_address_changes_by_removing_the_link_and_adding_it_again() -> None:
    old = configuration()
    out, back = versions_of(old, moved(old, 1, "n3", "10.1.0.33", None))
    assert out.links == (0,) and out.config_version == 6
    assert addresses_of(back, 1) == {"n1": "10.1.0.1", "n2": "10.1.0.2", "n3": "10.1.0.33"}
    assert back.config_version == 7 and back.link_options(1) == {"knet_link_priority": "20"}


def test_a_link_is_added_with_its_priority_and_removed_without_a_trace() -> None:
    old = configuration()
    (more,) = versions_of(old, added(old, 2, NEW, 7))
    assert more.links == (0, 1, 2) and more.link_options(2) == {"knet_link_priority": "7"}
    (without_link,) = versions_of(more, removed(more, 2))
    assert without_link.text == old.with_version(7).text


def test_a_priority_alone_is_a_change_too() -> None:
    old = configuration()
    versions = versions_of(old, moved(old, 1, "n3", "10.1.0.3", 9))
    assert versions[-1].link_options(1) == {"knet_link_priority": "9"}
    assert versions_of(old, moved(old, 1, "n3", "10.1.0.3", 20)) == []


@pytest.mark.parametrize("link", [1, 2])
def test_a_change_can_be_finished_or_undone_from_any_intermediate_version(link: int) -> None:
    old = configuration(3)
    for change in (moved(old, link, "n2", "10.9.0.2", None), removed(old, link), added(old, 3, NEW, None)):
        versions = [old, *versions_of(old, change)]
        for at in versions:
            to = recovery_change(at, change)
            end = [at, *versions_of(at, to)][-1]
            expected = change.after if at is versions[-1] else change.before
            assert addresses_of(end, change.link) == dict(expected)
            assert all(version.links for version in versions_of(at, to))


def test_a_change_is_kept_as_text() -> None:
    old = configuration()
    under = PendingLinkChange(moved(old, 1, "n3", "10.1.0.33", 4), "n1")
    assert PendingLinkChange.read(under.text()) == under
    for text in ("", "{}", '{"link": "x"}'):
        with pytest.raises(ValueError, match=r"link-change\.json.*remove it"):
            PendingLinkChange.read(text)


def test_a_record_without_optional_fields_is_read() -> None:
    """Such a record may be stored, so it must stay readable."""
    text = (
        '{"node": "n1", "link": 0, "before": {"n1": "10.0.0.1", "n2": "10.0.0.2"}, '
        '"after": {"n1": "10.0.0.1", "n2": "10.0.0.22"}, "before_options": {"knet_link_priority": "1"}, '
        '"after_options": {}%s}'
    )
    before, after = {"n1": "10.0.0.1", "n2": "10.0.0.2"}, {"n1": "10.0.0.1", "n2": "10.0.0.22"}
    parts = (0, before, after, {"knet_link_priority": "1"}, {})
    assert PendingLinkChange.read(text % "") == PendingLinkChange(Change(*parts), "n1")
    listed = ', "listed": {"name": "n2", "nodeid": 2, "votes": 1, "addresses": {"0": "10.0.0.2"}}'
    node = ConfiguredNode("n2", 2, 1, {0: "10.0.0.2"})
    assert PendingLinkChange.read(text % listed) == PendingLinkChange(Readdress(*parts, node), "n1")


def test_a_node_that_was_removed_meanwhile_has_no_part_in_it() -> None:
    old = configuration()
    change = moved(old, 1, "n2", "10.1.0.22", None)
    config = old.without_link(1).without_node("n3").bumped()
    with pytest.raises(ValueError, match="link 1 can't be restored"):
        change.inverse.next_version(config)
    assert addresses_of(versions_of(config, change.without("n3").inverse)[-1], 1) == {
        "n1": "10.1.0.1",
        "n2": "10.1.0.2",
    }


OLD = configuration()
REFUSED = [
    (OLD, added(OLD, 1, NEW, None), "link 1 already exists"),
    (OLD, added(OLD, 8, NEW, None), "there is no link 8"),
    (OLD, added(OLD, 2, {"n1": "10.2.0.1"}, None), "missing: n2, n3"),
    (OLD, added(OLD, 2, NEW | {"n9": "10.2.0.9"}, None), "no node 'n9'"),
    (OLD, added(OLD, 2, NEW | {"n3": "10.2.0.1"}, None), "is set for both 'n1' and 'n3'"),
    (OLD, added(OLD, 2, NEW | {"n3": "10.0.0.1"}, None), "already used by node 'n1' on link 0"),
    (OLD, moved(OLD, 3, "n3", "10.3.0.3", None), "each node needs an address on link 3"),
    (OLD, removed(OLD, 3), "the cluster has no link 3, only 0, 1"),
    (OLD, removed(OLD, 0), "link 0 can't be removed while corosync runs"),
]


@pytest.mark.parametrize(("config", "change", "message"), REFUSED, ids=[r[2] for r in REFUSED])
def test_an_impossible_change_is_refused(config: Configuration, change: Change, message: str) -> None:
    assert message in "\n".join(refusals(config, change, ONLINE))


def test_an_offline_node_blocks_the_change_unless_forced() -> None:
    change = moved(OLD, 1, "n3", "10.1.0.33", None)
    assert refusals(OLD, change, ONLINE) == []
    assert "node n2 is off" in refusals(OLD, change, {"n1", "n3"})[0]
    assert refusals(OLD, change, {"n1", "n3"}, force=True) == []
