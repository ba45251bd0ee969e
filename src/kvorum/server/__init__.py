"""Implements the HTTP daemons: pvedaemon on a Unix socket, and pveproxy on port 8006.

``kvorum serve`` runs both in one process.
"""
