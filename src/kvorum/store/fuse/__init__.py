"""Presents the store as a FUSE file system at /etc/pve."""
