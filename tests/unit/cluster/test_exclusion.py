"""Tests how a node explains from local files why it is cut off from its cluster."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.cluster.status import exclusion
from kvorum.cluster.status import reading as status
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.store.corosync import Configuration, ConfiguredNode, CorosyncGone
from kvorum.store.corosync.configuration import new_cluster

CONF = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "198.18.10.1", 1: "fd00::1"}))


def test_an_address_that_is_on_no_interface_is_named_with_those_that_are() -> None:
    message = exclusion.missing_address_message(CONF, "n1", ["198.18.20.1", "fd00::1"])
    assert "This node's address 198.18.10.1 is on no interface (198.18.20.1 is)" in message
    assert "pvecm link set n1" in message and "systemctl restart corosync" in message
    assert exclusion.missing_address_message(CONF, "n1", ["198.18.10.1", "fd00::1"]) == ""
    named = Configuration.read(CONF.text.replace("198.18.10.1", "n1.example.org"))
    assert exclusion.missing_address_message(named, "n1", ["198.18.20.1", "fd00::1"]) == "", (
        "Corosync resolves host names itself"
    )


@pytest.mark.parametrize(
    ("addresses", "options"),
    [
        (["fd00::1"], "--link0 ADDRESS"),
        (["198.18.10.1"], "--link1 ADDRESS"),
        ([], "--link0 ADDRESS --link1 ADDRESS"),
    ],
)
def test_the_advice_names_the_links_whose_addresses_are_lost(addresses: list[str], options: str) -> None:
    assert f"'pvecm link set n1 {options}'" in exclusion.missing_address_message(CONF, "n1", addresses)


@pytest.fixture
def paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Paths:
    paths = Paths.under(tmp_path)
    paths.corosync.mkdir(parents=True, exist_ok=True)
    paths.database.parent.mkdir(parents=True, exist_ok=True)
    (paths.corosync / "corosync.conf").write_text(CONF.text)
    monkeypatch.setattr(Paths, "system", lambda: paths)
    monkeypatch.setattr(status.socket, "gethostname", lambda: "n1.example.org")

    def gone() -> None:
        raise CorosyncGone("cmap_initialize", "CS_ERR_LIBRARY")

    monkeypatch.setattr(status, "read_cluster_view", gone)
    return paths


@pytest.mark.parametrize("command", [status.status_text, status.nodes_text])
def test_the_cause_comes_before_corosyncs_message(paths: Paths, command: object) -> None:
    assert callable(command)
    with pytest.raises(CorosyncGone, match=r"addresses 198\.18\.10\.1 and fd00::1 are on no interface"):
        command()
    paths.database.with_name("removed-from-cluster").write_text("this node was removed from cluster 'home'\n")
    with pytest.raises(KvorumError, match=r"^this node was removed from cluster 'home'$"):
        command()


def test_a_version_that_only_this_node_runs_is_reported_with_the_remedy(paths: Paths) -> None:
    paths.etc_pve.mkdir(parents=True, exist_ok=True)
    (paths.etc_pve / "corosync.conf").write_text(CONF.with_version(4).text)
    assert exclusion.manual_edit_advice(paths, 4) == exclusion.manual_edit_advice(paths, 3) == ""
    assert "runs version 5 of corosync.conf, but /etc/pve has version 4" in exclusion.manual_edit_advice(
        paths, 5
    )
