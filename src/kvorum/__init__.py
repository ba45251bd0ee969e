"""Kvorum: Debian servers become one virtualization cluster."""

__version__ = "0.7.0"
