"""Tests the firewall with real packets: a node's rules on this kernel, and guests' rules on Debian's."""

from __future__ import annotations

import os
import random
import subprocess
import sys

import pytest
from depth import SOAK
from lab_cluster import SCRIPTS
from lab_tools.vm import Vm

pytestmark = pytest.mark.timeout(3000)
SCRIPT = SCRIPTS / "firewall_packets.py"


@pytest.fixture
def seed() -> int:
    number = int(os.environ.get("KVORUM_FIREWALL_SEED") or (random.randrange(10**6) if SOAK else 1))
    print(f"KVORUM_FIREWALL_SEED={number}")
    return number


def on_this_kernel(scenario: str) -> str:
    env = os.environ | {"PYTHONPATH": str(SCRIPTS.parent)}
    return subprocess.run(
        [sys.executable, SCRIPT, scenario], env=env, stdout=subprocess.PIPE, text=True, check=True
    ).stdout


def test_random_rules_of_a_node_treat_packets_as_the_explanation_says(lab_host: None, seed: int) -> None:
    reasons = on_this_kernel(f"random_node:{seed}:{500 if SOAK else 15}").splitlines()
    assert {"rule ACCEPT", "rule DROP", "rule REJECT", "cluster ACCEPT", "blacklist DROP"} <= set(reasons)


def test_the_loader_logs_mends_stops_and_boots(lab_host: None) -> None:
    assert on_this_kernel("daemon").startswith(("filtered", "net0 can't be filtered, because"))


def test_a_dropped_packet_is_not_handed_over_as_an_open_connection(lab_host: None) -> None:
    on_this_kernel("unanswered")


def test_random_rules_of_a_guest_treat_packets_as_the_explanation_says(real_kernel: Vm, seed: int) -> None:
    scenario = f"random_guest:{seed}:{150 if SOAK else 4}"
    reasons = real_kernel.python(SCRIPT.read_text(), scenario, timeout_s=2900).splitlines()
    assert {"rule ACCEPT", "rule DROP", "rule REJECT", "macfilter DROP"} <= set(reasons)


def test_a_guest_forges_no_address_and_keeps_its_connections_on_another_node(real_kernel: Vm) -> None:
    real_kernel.python(SCRIPT.read_text(), "frames", "migration", timeout_s=900)


def test_debians_nft_takes_the_rules_of_a_node_and_of_a_new_card(real_kernel: Vm, seed: int) -> None:
    output = real_kernel.python(SCRIPT.read_text(), "daemon", f"random_node:{seed}:20", timeout_s=2900)
    assert output.startswith("filtered\n")


def test_neither_a_reject_nor_refused_rules_disturb_another_guest(real_kernel: Vm) -> None:
    real_kernel.python(SCRIPT.read_text(), "rejections", timeout_s=900)


def test_a_guests_switch_suffices_and_an_upgrade_cuts_nothing_off(real_kernel: Vm) -> None:
    real_kernel.python(SCRIPT.read_text(), "defaults", timeout_s=900)
