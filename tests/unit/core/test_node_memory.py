"""Tests the node's free memory."""

import pytest

from kvorum.core import node_memory


@pytest.mark.parametrize(("cache_gib", "available_gib"), [(None, 4), (1, 4), (50, 52), (70, 64)])
def test_the_cache_of_zfs_is_free_above_its_minimum(tmp_path, cache_gib, available_gib):
    (folder := tmp_path / "proc/spl/kstat/zfs").mkdir(parents=True)
    (tmp_path / "proc/meminfo").write_text(f"MemTotal:   {64 << 20} kB\nMemAvailable:   {4 << 20} kB\n")
    if cache_gib:
        (folder / "arcstats").write_text(f"c_min  4  {2 << 30}\nsize  4  {cache_gib << 30}\nl2_size  4  9\n")
    memory = node_memory.read(tmp_path)
    assert (memory.available >> 30, memory.used >> 30) == (available_gib, 64 - available_gib)


def test_this_machine_has_memory():
    assert 0 < node_memory.available() < node_memory.read().total
