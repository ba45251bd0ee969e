"""Promotes a copy of a guest's disks, and keeps what a promotion leaves behind."""
