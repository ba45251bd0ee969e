"""Clones guests, with full copies or linked disks, and converts guests to templates."""
