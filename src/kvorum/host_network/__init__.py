"""Reads and changes the node's network. ``links`` connects guests to it."""
