"""Waits for quorum, and forces it when nodes are lost."""
