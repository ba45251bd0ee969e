"""Schedules and runs the replication jobs."""
