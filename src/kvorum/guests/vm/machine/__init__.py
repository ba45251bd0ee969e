"""Starts and controls the machine that QEMU emulates: its command line, devices, firmware and agent."""
