"""Lists the tests that ``make test`` and CI leave to ``make soak``, to save processor time.

These tests are skipped only where pytest finds them in a folder. A file that the command line names runs
whole. After a change to an area's code, run that area: ``make test-area AREA=store``.
"""

from __future__ import annotations

import sys

AREAS: dict[str, dict[str, list[str]]] = {
    "corosync": {
        "cluster_status": [],
        "corosync": ["every_member_gets_all_messages_in_one_order", "quorum_follows_nodes_that_go_and_come"],
        "corosync_keys": [],
        "qdevice": [],
        "renewed_corosync_key": [],
        "votes": [],
        "votes_ring": [],
    },
    "store": {
        "adopt_returning": [],
        "file_rules": [
            "every_changing_call_answers_erofs_without_quorum_and_works_with_it_again",
            "a_guests_id_exists_once_in_the_cluster",
        ],
        "file_versions": ["others_see_exactly_these_versions"],
        "invalidation": [],
        "kernel_cache": [],
        "lossy_store": [],
        "store": ["three_nodes_agree_lose_one_and_take_it_back"],
        "store_damaged": [],
        "store_faults": [],
        "store_killed": [],
        "store_modes": [],
        "store_readers": [],
        "store_stopped": ["a_store_that_is_unmounted_is_back_by_itself"],
    },
    "joining": {
        "join": ["nodes_join_by_token_and_keep_their_certificate_until_takecert"],
        "join_refused": [],
        "leave": [],
        "page_cluster": [],
    },
    "package": {
        "package": [
            "the_package_has_no_trace_of_the_build_machine",
            "the_package_has_the_page_and_the_completions",
            "install_remove_purge",
            "every_command_has_a_man_page",
        ],
    },
    "lab": {
        "demo": [],
        "lab_commands": ["status_gives_the_same_facts_as_json_and_as_text"],
        "lab_machines": [
            "no_process_in_a_node_may_set_the_clock_even_through_exec",
            "a_partition_cuts_its_sides_on_all_networks_and_heal_joins_them",
        ],
    },
    "faults": {
        "changes_cut": [],
        "create_killed": [],
        "daemons_killed": ["a_guest_survives_a_killed_daemon_and_is_managed_again"],
        "dead_nodes": ["a_request_for_a_dead_node_is_595_with_its_name_within_three_seconds"],
        "guests_cut": [],
        "tasks_killed": [
            "no_declared_task_is_left_out",
            "a_task_whose_daemon_is_killed_is_marked_and_leaves_no_leftovers",
        ],
    },
    "network": {
        "behind_a_proxy": ["login_changes_tasks_and_other_nodes_through_a_proxy"],
        "node_network": ["a_bridge_is_created_and_removed_through_the_api"],
        "vlans": [],
    },
    "storage": {
        "file_servers": [],
        "guest_zvols": [],
        "iscsi": [],
        "local_storages": [],
        "lvm": [],
    },
}
"""Maps each area to its files in ``tests/lab``, and each file to the tests of which CI still runs one case.

The names lack the prefix ``test_``.
"""

TOGETHER = "tests/unit/together/"
"""CI runs the first case of each parametrized test in this folder."""
EVERY_CASE = ("operations", "volume_claims", "crossing_judge", "primary")
"""The files in ``TOGETHER`` whose cases all run: the tables, and tests that start no daemons."""


FIRST_CASE = tuple(
    f"tests/unit/guests/test_{name}.py" for name in ("clone_cut", "every_command", "launch", "snapshots_cut")
)
"""Further files in which CI runs only the first case of each parametrized test."""

COSTLY: dict[str, list[str]] = {
    "lab/test_backup.py": ["an_incremental_backup_is_restored_live_on_another_node"],
    "lab/test_clones.py": ["a_running_guest_is_cloned_and_a_cancelled_clone_leaves_nothing"],
    "lab/test_guest_hardware.py": [
        "a_uefi_guest_with_tpm_rng_and_watchdog_counts_and_migrates",
        "hot_plugged_cpus_and_memory_survive_a_migration",
        "a_guest_gives_memory_back_when_its_node_is_above_the_target",
    ],
    "lab/test_ha.py": [
        "after_a_full_outage_the_guest_of_a_node_that_stays_off_runs_elsewhere",
        "guests_wait_for_a_node_that_reboots_and_leave_one_that_is_switched_off",
        "a_node_whose_system_disk_is_read_only_loses_its_guest",
    ],
    "lab/test_host_guests.py": ["guests_go_down_and_come_up_with_their_host"],
    "lab/test_migration.py": [
        "the_guest_stays_at_the_source_when_the_target_dies_midway",
        "a_target_that_is_off_is_refused_at_once",
    ],
    "lab/test_page_howto.py": ["three_standalone_nodes_become_a_cluster_whose_vm_survives_its_node"],
    "lab/test_shutdowns.py": ["all_nodes_shut_down_at_once_and_the_slow_guest_loses_nothing"],
    "lab/test_storage_kinds.py": ["after_a_failover_a_guest_with_a_tpm_runs_on_from_a_snapshot_s_memory"],
    "unit/backup/test_pbs.py": [
        "a_bitmap_is_used_only_for_its_own_snapshot",
        "a_full_datastore_or_a_lost_server_leaves_nothing_and_the_next_backup_has_the_changes",
        "a_damaged_chunk_fails_backups_and_restores_until_it_is_sent_again",
        "damage_that_the_server_finds_in_an_older_backup_makes_the_next_one_send_all_data",
    ],
    "unit/backup/test_restic.py": [
        "a_change_that_no_bitmap_has_seen_is_saved",
        "an_interrupted_backup_is_not_listed_and_the_next_one_has_its_changes",
        "damage_in_the_repository_fails_the_backup_before_anything_is_pruned",
        "a_backup_of_another_node_delays_only_the_freeing_of_space",
        "a_full_repository_is_freed_and_a_read_only_one_still_restores",
    ],
    "unit/guests/test_efi_disks.py": ["the_firmware_tries_the_old_boot_entry"],
    "unit/replication/test_over_the_api.py": ["a_run_finds_every_method_of_its_target"],
    "unit/together/test_crossing_walk.py": ["guests_survive_random_operations_and_faults"],
    "unit/together/test_nothing_grows.py": ["nothing_grows_with_the_work"],
}
"""Single tests that take long, by their files below ``tests``. The lab's crossing walk stays in CI."""


def files_of(area: str) -> list[str]:
    """Returns the paths of an area's files, relative to the repository."""
    return [f"tests/lab/test_{name}.py" for name in AREAS[area]]


def reason_to_skip(path: str, function: str, *, is_first_case: bool) -> str | None:
    """Returns why CI skips a test and how to run it, or ``None`` if CI runs it."""
    name = path.rpartition("/")[2].removeprefix("test_").removesuffix(".py")
    if function.removeprefix("test_") in COSTLY.get(path.removeprefix("tests/"), ()):
        return f"takes long, and is left to `make soak`; run it with `.venv/bin/pytest {path}`"
    is_sampled = path in FIRST_CASE or (path.startswith(TOGETHER) and name not in EVERY_CASE)
    if is_sampled and not is_first_case:
        return f"further cases are left to `make soak`; run them with `.venv/bin/pytest {path}`"
    for area, files in AREAS.items():
        if path in files_of(area) and not (is_first_case and function.removeprefix("test_") in files[name]):
            return f"left to `make soak`; run it with `make test-area AREA={area}`"
    return None


if __name__ == "__main__":
    if len(sys.argv) != 2 or sys.argv[1] not in AREAS:
        sys.exit(f"Set AREA to one of: {', '.join(AREAS)}.")
    print(*files_of(sys.argv[1]))
