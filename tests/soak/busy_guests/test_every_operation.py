"""Runs every operation on disks in every mode of replication, with a typical guest that never pauses."""

from system.tables.test_busy_guest import (  # noqa: F401
    guest,
    test_a_busy_guest_goes_on_and_its_copies_are_right,
)
