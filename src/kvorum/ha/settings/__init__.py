"""Reads, checks and edits the files of HA that administrators write."""
