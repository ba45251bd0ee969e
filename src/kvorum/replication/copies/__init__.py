"""Records which copy of a guest's disks is the primary, and promotes other copies."""
