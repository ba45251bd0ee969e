"""Selects how much the tests do. ``make test`` is a quick selection; CI and ``make soak`` run more.

The quick selection leaves out tests of the lab and the simulations themselves, tests of scale, and
repetitions of similar faults.
"""

from __future__ import annotations

import os

import pytest

THOROUGH = bool(os.environ.get("CI") or os.environ.get("KVORUM_SOAK"))
thorough = pytest.mark.skipif(not THOROUGH, reason="left to CI; run it with CI=1")
