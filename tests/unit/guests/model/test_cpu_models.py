"""Tests the custom CPU models in cpu-models.conf."""

from __future__ import annotations

import pytest

from kvorum.guests.model.fit import Node, Offer, Way
from kvorum.guests.model.processor import Processor
from kvorum.guests.model.vm_config import Cpu, VmConfig, cpu_models
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rules import judge

TEXT = """# ours
cpu-model: avx
    flags +avx; +sse4.2;-aes
    phys-bits host
    hidden 1

cpu-model: new
\treported-model x86-64-v3
cpu-model: empty
"""


@pytest.mark.parametrize("text", [TEXT, TEXT.replace("\n", "\r\n"), TEXT.replace("    ", "")])
def test_a_model_stands_for_a_cpu_setting(text: str) -> None:
    assert cpu_models.parse(text) == {
        "custom-avx": "kvm64,flags=+avx;+sse4.2;-aes,phys-bits=host,hidden=1",
        "custom-new": "x86-64-v3",
        "custom-empty": "kvm64",
    }


def test_a_guests_own_options_win() -> None:
    cpu = cpu_models.resolve(Cpu.parse("custom-avx,flags=+aes;-sse4_2,hidden=0"), cpu_models.parse(TEXT))
    assert str(cpu) == "kvm64,flags=+avx;-sse4_2;+aes,phys-bits=host,hidden=0"


@pytest.mark.parametrize(
    "line",
    [
        "flags avx",
        "flags +a,+b",
        "flags +a,level=1",
        "phys-bits 99",
        "hidden maybe",
        "reported-model custom-avx",
    ],
)
def test_an_invalid_model_is_left_out_and_spoils_no_other(line: str) -> None:
    assert cpu_models.parse(f"cpu-model: bad\n\t{line}\n\n{TEXT}") == cpu_models.parse(TEXT)


@pytest.mark.parametrize(
    ("type", "models", "reason"),
    [
        ("custom-empty", TEXT, ""),
        ("custom-new", TEXT, "lacks features of the CPU type custom-new"),
        ("custom-gone", TEXT, "has no valid entry 'cpu-model: gone'"),
        ("custom-empty", None, ""),
    ],
)
def test_a_failover_needs_the_model_and_a_migration_warns(type: str, models: str | None, reason: str) -> None:
    offer = Offer("kvm", "", Processor(), cpu_models=None if models is None else cpu_models.parse(models))
    guest, node = Guest(VmConfig.parse(100, f"cpu: {type}\n"), "n1", {}), Node("n2", offer)
    obstacles = judge(guest, node, Way.FAILOVER).obstacles
    assert [reason in found.message for found in obstacles] == [True] * bool(reason)
    assert judge(guest, node, Way.OFFLINE).warnings == obstacles
