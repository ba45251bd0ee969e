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
        "daemons_killed": [
            "a_guest_survives_a_killed_daemon_and_is_managed_again",
            "reinstalling_the_package_leaves_guests_running",
        ],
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


def files_of(area: str) -> list[str]:
    """Returns the paths of an area's files, relative to the repository."""
    return [f"tests/lab/test_{name}.py" for name in AREAS[area]]


def reason_to_skip(path: str, function: str, *, is_first_case: bool) -> str | None:
    """Returns why CI skips a test and how to run it, or ``None`` if CI runs it."""
    name = path.rpartition("/")[2].removeprefix("test_").removesuffix(".py")
    if path.startswith(TOGETHER) and name not in EVERY_CASE and not is_first_case:
        return f"further cases are left to `make soak`; run them with `.venv/bin/pytest {path}`"
    for area, files in AREAS.items():
        if path in files_of(area) and not (is_first_case and function.removeprefix("test_") in files[name]):
            return f"left to `make soak`; run it with `make test-area AREA={area}`"
    return None


if __name__ == "__main__":
    if len(sys.argv) != 2 or sys.argv[1] not in AREAS:
        sys.exit(f"Set AREA to one of: {', '.join(AREAS)}.")
    print(*files_of(sys.argv[1]))
