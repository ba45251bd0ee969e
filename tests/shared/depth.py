"""Selects how thoroughly to test. ``make test`` runs a quick selection; CI and ``make soak`` run more.

The quick selection leaves out tests at large scale and repetitions of similar faults. It also leaves out the
tests that check the lab or the simulations instead of the product.
"""

from __future__ import annotations

import os

import pytest

THOROUGH = bool(os.environ.get("CI") or os.environ.get("KVORUM_SOAK"))
thorough = pytest.mark.skipif(not THOROUGH, reason="left to CI; run it with CI=1")
