"""Moves disks to other storages or other guests, and finds volumes that appear in no configuration."""
