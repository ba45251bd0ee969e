"""The lab: a real cluster of Debian machines on one host, with simulated faults."""

from kvorum.lab.client import Lab, LabError

__all__ = ["Lab", "LabError"]
