"""Tests the quorum device's section in corosync.conf."""

import re
from pathlib import Path

import pytest

from kvorum.cluster.qdevice.device import (
    Device,
    advice,
    algorithm_of,
    check_setup,
    choose_algorithm_and_votes,
    mismatch_warning,
    with_device,
    without_device,
)
from kvorum.cluster.qdevice.local import cannot_run
from kvorum.core.errors import Conflict
from kvorum.store.corosync import Configuration, ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster


def cluster(count: int, votes: int = 1) -> Configuration:
    config = new_cluster("home", ConfiguredNode("n1", 1, votes, {0: "10.0.0.1"}))
    for number in range(2, count + 1):
        config = config.with_node(ConfiguredNode(f"n{number}", number, 1, {0: f"10.0.0.{number}"}))
    return config


@pytest.mark.parametrize(
    ("count", "algorithm", "votes", "total", "quorum"),
    [(2, "ffsplit", 1, 3, 2), (3, "lms", 2, 5, 3), (4, "ffsplit", 1, 5, 3), (5, "lms", 4, 9, 5)],
)
def test_an_even_count_gets_ffsplit_and_an_odd_one_lms(
    count: int, algorithm: str, votes: int, total: int, quorum: int
) -> None:
    configuration = cluster(count)
    chosen, device_votes = choose_algorithm_and_votes(configuration)
    assert (chosen, device_votes) == (algorithm, votes)
    config = with_device(configuration, Device("10.0.0.9", chosen, device_votes))
    assert config.config_version == configuration.config_version + 1
    assert config.total_votes == total and config.quorum == quorum
    assert Configuration.read(config.text).device == config.device
    assert algorithm_of(config) == algorithm


def test_a_device_replaces_another_and_leaves_nothing_behind() -> None:
    first = with_device(cluster(2), Device("10.0.0.8", "ffsplit", 1, "/bin/ping -c1 10.0.0.254"))
    assert "exec_kvorum: /bin/ping -c1 10.0.0.254" in first.text and "mode: on" in first.text
    second = with_device(first, Device("10.0.0.9", "ffsplit", 1))
    assert second.device is not None and second.device.host == "10.0.0.9"
    assert second.text.count("device {") == 1 and "heuristics" not in second.text
    stripped = without_device(second)
    assert stripped.device is None and stripped.config_version == second.config_version + 1
    assert stripped.text.replace("config_version: 4", "config_version: 1") == cluster(2).text
    assert without_device(stripped) is stripped


def test_heuristics_may_be_run_at_changes_only() -> None:
    text = with_device(cluster(2), Device("10.0.0.9", "ffsplit", 1, "/bin/true", "sync")).text
    assert "exec_kvorum: /bin/true" in text and "mode: sync" in text


def test_a_command_that_a_node_cannot_run_is_reported(tmp_path: Path) -> None:
    script = tmp_path / "reach"
    assert cannot_run("") == cannot_run("/bin/sh -c true") == ""
    assert cannot_run(f"{script} 10.0.0.254") == f"'{script}' does not exist"
    script.write_text("#!/bin/sh\n")
    assert cannot_run(f"{script} 10.0.0.254") == f"'{script}' is not executable"
    script.chmod(0o755)
    assert cannot_run(f"{script} 10.0.0.254") == ""


def test_the_timeouts_fit_together() -> None:
    """Corosync's ``sync_timeout`` must be longer than QNetd needs to detect a dead node.

    The heartbeat interval is 2 s (0.8 * ``timeout``). QNetd waits for 1.5 intervals, which is 3 s.
    """
    text = with_device(cluster(2), Device("10.0.0.9", "ffsplit", 1)).text
    timeouts = {name: int(value) for name, value in re.findall(r"(\w*timeout): (\d+)", text)}
    assert timeouts["timeout"] == 2500
    assert 1.5 * 0.8 * timeouts["timeout"] < timeouts["sync_timeout"] == 5000


@pytest.mark.parametrize(
    ("address", "online", "force", "message"),
    [
        ("10.0.0.2", ["n1", "n2"], True, "10.0.0.2 is node 'n2' of this cluster"),
        ("n1", ["n1", "n2"], False, "n1 is node 'n1' of this cluster"),
        ("10.0.0.9", ["n1"], False, "n2 can't be prepared while offline"),
    ],
)
def test_obstacles_to_a_setup_give_an_error_message(
    address: str, online: list[str], force: bool, message: str
) -> None:
    with pytest.raises(Conflict, match=message):
        check_setup(cluster(2), address, online, force=force)


def test_a_doubtful_setup_is_only_a_warning_with_force() -> None:
    with_qdevice = with_device(cluster(2), Device("10.0.0.8", "ffsplit", 1))
    with pytest.raises(Conflict, match=r"already has a QDevice at 10\.0\.0\.8"):
        check_setup(with_qdevice, "10.0.0.9", ["n1", "n2"], force=False)
    assert len(check_setup(with_qdevice, "10.0.0.9", ["n1"], force=True)) == 2
    assert check_setup(cluster(2), "10.0.0.9", ["n1", "n2"], force=False) == []


def test_an_odd_count_and_unequal_votes_are_warned_about() -> None:
    assert advice(cluster(2), "ffsplit") == []
    assert "a single node can continue alone" in advice(cluster(3), "lms")[0]
    assert "3 nodes are an odd number" in advice(cluster(3), "ffsplit")[0]


def test_a_device_that_no_longer_suits_the_nodes_is_reported() -> None:
    assert mismatch_warning(cluster(2)) == ""
    two = with_device(cluster(2), Device("10.0.0.9", "ffsplit", 1))
    assert mismatch_warning(two) == ""
    three = two.with_node(ConfiguredNode("n3", 3, 1, {0: "10.0.0.3"}))
    assert "does not fit 3 nodes; set it up again (pvecm qdevice setup 10.0.0.9 --force)" in mismatch_warning(
        three
    )
