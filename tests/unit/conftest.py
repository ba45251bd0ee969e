"""Fixtures for all unit tests."""

from __future__ import annotations

import itertools
from functools import cache

import pytest

from kvorum.cluster import certificates

_make_rsa = certificates.make_rsa


@cache
def _rsa_key(number: int, *bits: int) -> certificates.Pair:
    return _make_rsa(*bits)


@pytest.fixture(autouse=True)
def reused_rsa_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gives every test the same sequence of ticket keys, because each new key takes a tenth of a second."""
    numbers = itertools.count()
    monkeypatch.setattr(certificates, "make_rsa", lambda *bits: _rsa_key(next(numbers), *bits))
