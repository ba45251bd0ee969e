"""Builds the disk image of the VM that tests run as a guest, and checks the data that this VM writes."""
