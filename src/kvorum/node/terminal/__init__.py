"""Lets a browser or another client open a shell on this node."""

from kvorum.node.terminal.session import shell

__all__ = ["shell"]
