"""Provides a shell on this node to terminals in browsers and other clients."""

from kvorum.node.terminal.session import shell

__all__ = ["shell"]
