"""Keeps a guest from running twice, with heartbeats, leases and watchdogs."""
