"""Simulates clusters that run the same code as the HA daemons."""
