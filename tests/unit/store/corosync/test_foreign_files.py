"""Tests that Kvorum can manage valid corosync.conf files from other sources."""

from __future__ import annotations

import pytest

from kvorum.store.corosync import Configuration, ConfiguredNode

UNNAMED = """totem {
  version: 2
  cluster_name: heim
  config_version: 1
}
nodelist {
  node {
    ring0_addr: n1
    nodeid: 1
  }
  node {
    ring0_addr: 10.0.0.2
    nodeid: 2
  }
}
"""


@pytest.mark.parametrize("name", ["n1", "10.0.0.2"])
def test_a_node_without_a_name_is_managed_by_its_address(name: str) -> None:
    old = Configuration.read(UNNAMED)
    assert old.node(name) is not None
    assert [node.name for node in old.without_node(name).nodes] == [
        n.name for n in old.nodes if n.name != name
    ]
    voted = old.with_votes(name, 3).node(name)
    assert voted is not None and voted.votes == 3
    linked = old.with_link(1, {"n1": "10.1.0.1", "10.0.0.2": "10.1.0.2"})
    assert linked.links == (0, 1) and linked.without_link(1).text.count("ring1_addr") == 0
    assert old.renamed(name, "new").node("new") is not None


def test_duplicate_sections_count_as_one() -> None:
    text = (
        UNNAMED
        + "totem {\n  token: 2000\n  interface {\n    linknumber: 0\n  }\n}\nquorum {\n}\nquorum {\n}\n"
    )
    read = Configuration.read(text)
    assert (read.config_version, read.totem.get("token")) == (1, "2000")
    assert read.bumped().text == text.replace("config_version: 1", "config_version: 2")
    assert read.with_link(0, {"n1": "n1"}, {"knet_link_priority": "5"}).link_options(0) == {
        "knet_link_priority": "5"
    }


@pytest.mark.parametrize(
    ("old", "new"),
    [("totem {\n", "note: mine\ntotem {\n"), ("  cluster_name: heim\n", ""), ("nodeid: 1", "nodeid: +1")],
)
def test_files_that_corosync_accepts_are_read(old: str, new: str) -> None:
    text = UNNAMED.replace(old, new, 1)
    read = Configuration.read(text)
    assert read.text == text and read.nodes[0] == ConfiguredNode("n1", 1, 1, {0: "n1"})
