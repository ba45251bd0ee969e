"""Schedules and runs the replication jobs, and tells how fresh their replicas are."""
