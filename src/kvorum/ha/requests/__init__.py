"""Passes users' commands for guests to HA, and follows their results."""
