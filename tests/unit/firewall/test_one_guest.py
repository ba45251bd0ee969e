"""Tests that a firewall for one guest filters no node, also none that joins later."""

from __future__ import annotations

import pytest
from memory_store import MemoryStore

from kvorum.firewall import one_guest, stored
from kvorum.firewall.large_files import in_worker
from kvorum.firewall.last_good import Chooser, Texts
from kvorum.store import Edit

ON, OWN_FILE = "[OPTIONS]\nenable: 1\n", "nodes/n1/host.fw"


async def switched_on(store: MemoryStore, host: str = "") -> Edit:
    await store.write(OWN_FILE, host)
    edit = Edit(store)
    edit.write(stored.CLUSTER.path, ON)
    cluster = stored.CLUSTER.with_dependents(store)
    await in_worker(lambda: one_guest.spare_others(edit, cluster, 100))
    return edit


def filters(cluster: str, host: str) -> bool:
    return Chooser().choose(Texts(cluster, host), None, None).host.options.enable


@pytest.mark.parametrize("host", ["", ON, "[RULES]\nIN DROP\n"])
async def test_no_node_is_filtered_until_its_own_switch_is_turned_on(host: str) -> None:
    edit = await switched_on(MemoryStore("n1"), host)
    cluster = edit.text(stored.CLUSTER.path)
    assert not filters(cluster, edit.text(OWN_FILE))
    assert not filters(cluster, ""), "a node that joins has no file"
    assert filters(cluster, ON) and filters(ON, "")
    assert (edit.text(OWN_FILE) == host) == (host != ON)


def test_an_unreadable_default_filters() -> None:
    assert filters(f"{ON}filter_nodes: maybe\n", "")
