"""Provides the store's local socket, through which other programs read and change the configuration."""
