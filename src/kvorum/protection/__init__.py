"""Judges and sets up the protection of guests: their backups, their replicas and HA."""
