"""Describes a processor by its features and its address bits. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

DEFAULT_ADDRESS_BITS = 40
"""The address bits that QEMU gives to a named CPU model, and to every model without KVM."""
EXPANSION = "query-cpu-model-expansion"
"""The QMP command that lists the features of a CPU model."""


class Processor(msgspec.Struct, frozen=True):
    """What a node's processor offers to guests under KVM, or what a running guest needs of it."""

    features: frozenset[str] = frozenset()
    """The features, by QEMU's names, such as ``avx2``."""
    address_bits: int = DEFAULT_ADDRESS_BITS
    """The width of physical addresses."""
    vendor: str = ""
    """A node's vendor, such as ``GenuineIntel``; empty if it is unknown."""


def expansion_arguments(model: str) -> dict[str, object]:
    """Returns the arguments of ``EXPANSION``. A guest's QEMU includes the flags of its ``-cpu`` argument."""
    return {"type": "static", "model": {"name": model}}


def expanded_vendor(result: Mapping[str, Any]) -> str:
    """Returns the vendor in a result of ``EXPANSION``."""
    return str(result["model"]["props"].get("vendor", "")).strip()


def expanded_features(result: Mapping[str, Any]) -> frozenset[str]:
    """Returns the features in a result of ``EXPANSION``."""
    return frozenset(name for name, value in result["model"]["props"].items() if value is True)
