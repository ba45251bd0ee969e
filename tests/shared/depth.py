"""Selects how thoroughly to test. ``make test`` runs a quick selection; CI and ``make soak`` run more.

CI adds samples of faults and the crossing walk on the lab. Only ``make soak`` runs the tests at large scale,
the repetitions of similar faults, and most tests of the lab and of the simulations themselves.
``soak_areas.py`` lists whole areas that CI only samples.
"""

from __future__ import annotations

import os

import pytest

SOAK = bool(os.environ.get("KVORUM_SOAK"))
THOROUGH = SOAK or bool(os.environ.get("CI"))
thorough = pytest.mark.skipif(not THOROUGH, reason="left to CI; run it with CI=1")


def soak_only(why: str) -> pytest.MarkDecorator:
    """Returns the mark for a test that only ``make soak`` runs."""
    return pytest.mark.skipif(not SOAK, reason=f"{why}: with KVORUM_SOAK=1")
