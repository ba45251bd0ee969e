"""Tests the size of a resized disk."""

import pytest

from kvorum.guests.model.config.drives import grown_size


@pytest.mark.parametrize(
    ("old_kib", "size", "new_kib"),
    [(8, "+1K", 12), (9, "+4K", 16), (9, "9K", 9), (9, "+0", 9), (12, "9K", 12)],
)
def test_a_disk_grows_to_whole_sectors_of_4_kib_and_a_repetition_changes_nothing(old_kib, size, new_kib):
    assert grown_size("scsi0", old_kib << 10, size) == new_kib << 10
