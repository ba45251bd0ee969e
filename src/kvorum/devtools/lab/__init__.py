"""The lab: a real cluster of Debian machines on one host, with simulated faults."""

from kvorum.devtools.lab.client import Lab, LabError

__all__ = ["Lab", "LabError"]
