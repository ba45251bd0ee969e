"""Adds further faults to the rolling upgrade of ``test_upgrade_ha.py``."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest
from lab_power import has_rebooted, run_until_off
from soak.upgrade.test_upgrade_ha import (
    STEPS,
    TRAVELLER,
    fail_over,
    fail_over_to_an_old_node,
    find_every_copy_and_send_only_changes,
    migrate_in_both_directions,
    move,
)
from upgrade_guests import (
    WAIT_S,
    assert_mark,
    run_steps,
    wait_until_protected,
    write,
)
from upgrade_world import LAST_RELEASE, World, released_roots

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)


def reboot_a_new_node(world: World) -> None:
    cluster = world.cluster
    write(world, "n3", TRAVELLER, 13)
    cluster.run_ok("n3", "touch", "/run/before-the-reboot")
    run_until_off(cluster, ["n3"], "systemctl", "reboot")
    deadline = time.monotonic() + WAIT_S
    while not has_rebooted(cluster, "n3"):  # the lab has no event for it
        assert time.monotonic() < deadline
        time.sleep(0.5)
    cluster.settled(timeout_s=WAIT_S)
    wait_until_protected(world, "n3", TRAVELLER)
    assert_mark(world, "n3", TRAVELLER, 13)


def let_a_new_manager_fail_over_from_an_old_node(world: World) -> None:
    fail_over(world, "n2", "n3", 15)
    move(world, "n3", "n2", 16)


def fail_over_and_migrate_after_the_upgrade(world: World) -> None:
    fail_over(world, "n2", "n3", 17)
    move(world, "n3", "n2", 18)


def test_guests_survive_more_faults_during_an_upgrade(make_lab: Callable[..., Lab]) -> None:
    after = {
        migrate_in_both_directions: [reboot_a_new_node],
        fail_over_to_an_old_node: [let_a_new_manager_fail_over_from_an_old_node],
        find_every_copy_and_send_only_changes: [fail_over_and_migrate_after_the_upgrade],
    }
    steps = [each for step in STEPS for each in (step, *after.get(step, ()))]
    run_steps(make_lab(Plan(3), roots=released_roots(LAST_RELEASE)), steps)
