"""Describes guests of both types: their configurations, their status, and the gate for all operations."""
