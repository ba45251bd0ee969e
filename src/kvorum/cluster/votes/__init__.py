"""Reads the current votes, waits for quorum, and forces it when nodes are lost."""
