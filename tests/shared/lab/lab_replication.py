"""Reads the log of a replication run."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    pass


def sent_mib(text: str) -> float:
    """Returns how many MiB a replication run has sent, according to its log."""
    return sum(float(mib) for mib in re.findall(r"sending ([\d.]+) of", text))
