"""Holds the firewall and the guests' networks."""
