"""Reads, writes and copies the blocks of disks by NBD. Knows no guests."""
