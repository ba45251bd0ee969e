"""A node's disks: their list, their health, and the storages that are made from empty ones."""
