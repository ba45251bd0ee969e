"""Takes snapshots of a guest's disks and optionally its memory, and rolls the guest back to a snapshot."""
