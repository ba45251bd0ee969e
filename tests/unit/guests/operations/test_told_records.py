"""Tests that a node can publish the records of its guests, whatever their number and content.

The store limits the size of a published value.
"""

from __future__ import annotations

import random

import msgspec
import pytest

from kvorum.core.errors import ParameterError
from kvorum.guests.model.status.statistics import GuestRecord, decode_records, encode_records
from kvorum.guests.operations.parameters import LONGEST_SETTING, settings_of
from kvorum.guests.operations.vm.methods.settings import CONFIG_OWN, ConfigParameters
from kvorum.store import VALUE_BYTES


def guests(count: int, tags: str = "") -> list[GuestRecord]:
    rng = random.Random(1)
    return [
        GuestRecord(
            vmid=100 + number, name=f"vm{number}", status="running", qmpstatus="running", cpu=rng.random(),
            mem=rng.randrange(1 << 33), maxmem=1 << 33, uptime=rng.randrange(1 << 20), tags=tags,
            netin=rng.randrange(1 << 40), netout=rng.randrange(1 << 40), pid=rng.randrange(1 << 20),
            machine="pc-i440fx-10.0", accelerator="kvm", version="10.0.2",
        )
        for number in range(count)
    ]  # fmt: skip


@pytest.mark.parametrize("count", [1, 100, 400])
def test_all_guests_of_a_node_are_published_completely(count: int) -> None:
    encoded = encode_records(guests(count))
    assert len(encoded) <= VALUE_BYTES
    assert decode_records(encoded) == guests(count)


def test_one_guest_never_blocks_the_others_records() -> None:
    long = "".join(random.Random(2).choices("abcdefghijklmnopqrstuvwxyz;0123456789", k=400_000))
    records = guests(50)
    records[7] = msgspec.structs.replace(records[7], tags=long, problem=long)
    decoded = decode_records(encode_records(records))
    assert [record.vmid for record in decoded] == [record.vmid for record in records]
    many = decode_records(encode_records(guests(5_000)))
    assert len(many) > 100 and many == guests(5_000)[: len(many)]


@pytest.mark.parametrize("data", [b"", b"\x78nonsense", b"\xc1", b'{"a": 1}'])
def test_nonsense_is_reported_as_invalid(data: bytes) -> None:
    with pytest.raises(ValueError, match=r"."):
        decode_records(data)


@pytest.mark.parametrize("key", ["tags", "description", "name", "args"])
def test_a_settings_value_has_a_maximum_length(key: str) -> None:
    request = ConfigParameters(node="n1", vmid=100, **{key: "a" * (LONGEST_SETTING + 1)})
    with pytest.raises(ParameterError, match=r"at most \d+ are allowed"):
        settings_of(request, CONFIG_OWN)
