"""Tests the check of the node's own file systems."""

import subprocess
from pathlib import Path

import pytest

from kvorum.monitoring.problems.checks.file_systems import FileSystem, judge, measure

GIB = 1 << 30


@pytest.mark.parametrize(
    ("type", "used_gib", "free_gib", "inodes", "expected"),
    [
        ("ext4", 79, 21, (79, 21), []),
        ("ext4", 16, 4, (1, 99), ["file-system-filling warning"]),
        ("ext4", 20, 0, (1, 99), ["file-system-filling error"]),
        ("ext4", 900, 100, (1, 99), []),
        ("ext4", 1, 99, (80, 20), ["file-system-inodes warning"]),
        ("ext4", 1, 99, (100, 0), ["file-system-inodes error"]),
        ("tmpfs", 0, 1, (1, 99), []),
        ("btrfs", 1, 99, (0, 0), []),
        ("fuse", 0, 0, (0, 0), []),
        ("zfs", 3, 4, (1, 99), ["file-system-filling warning"]),
    ],
)
def test_a_file_system_is_reported_long_before_it_is_full(
    type: str, used_gib: int, free_gib: int, inodes: tuple[int, int], expected: list[str]
) -> None:
    problems = judge("n1", FileSystem("/var", type, used_gib * GIB, free_gib * GIB, *inodes))
    assert [f"{problem.code} {problem.severity}" for problem in problems] == expected


def test_each_file_system_is_measured_once_under_the_name_that_df_shows(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    (system,) = measure([tmp_path / "missing", tmp_path / "a", tmp_path])
    shown = subprocess.check_output(["df", "--output=target,fstype", tmp_path], text=True)
    assert [system.mount_point, system.type] == shown.split()[-2:]
