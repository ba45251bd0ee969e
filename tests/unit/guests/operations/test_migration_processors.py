"""Tests which processors can take over a running guest, and which CPU the guest gets there."""

from __future__ import annotations

import pytest

from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.fit import Node, Offer, Run, Way
from kvorum.guests.model.processor import Processor
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.migration import processors
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rules import judge
from kvorum.guests.vm.machine.cpu import cpu_argument

V2 = frozenset({"cx16", "lahf-lm", "popcnt", "pni", "sse4.1", "sse4.2", "ssse3", "aes"})
OLD, NEW = Processor(V2, 39), Processor(V2 | {"avx", "avx2"}, 46)


def refusals(text: str, run: Run, node: Node) -> list[str]:
    guest = Guest(VmConfig.parse(100, text + "\n"), "n1", {}, run)
    return [str(found) for found in judge(guest, node, Way.LIVE).obstacles]


def obstacles(text: str, features: frozenset[str], source: Processor, target: Processor) -> list[str]:
    config = VmConfig.parse(100, text + "\n")
    needed = processors.needs(config, cpu_argument(config, "kvm", source.address_bits), features, source)
    return refusals(text, Run("kvm", processor=needed), Node("n2", Offer("kvm", "", target)))


def test_a_refusal_names_the_features_the_address_bits_and_a_remedy() -> None:
    assert obstacles("cpu: host", NEW.features, NEW, OLD) == [
        "the processor of node 'n2' lacks features that the VM uses (avx, avx2) and has 39 address bits, but "
        "the VM uses 46; shut the VM down before you migrate it, or restart it with the CPU type "
        "x86-64-v2-AES with phys-bits=39"
    ]


@pytest.mark.parametrize(
    ("text", "features", "source", "target", "refusal"),
    [
        ("", V2, NEW, OLD, ""),
        ("cpu: host", V2, OLD, NEW, ""),
        ("cpu: host,phys-bits=39,flags=-avx;-avx2", V2, NEW, OLD, ""),
        ("cpu: EPYC", NEW.features | {"topoext"}, NEW, NEW, ""),
        ("cpu: x86-64-v2,flags=+avx", V2 | {"avx"}, NEW, OLD, "(avx)"),
        ("cpu: max,phys-bits=39", NEW.features, NEW, OLD, "(avx, avx2)"),
        ("numa: 1\nhotplug: memory", V2, NEW, OLD, "has 39 address bits, but the VM uses 40"),
        ("numa: 1\nhotplug: memory", V2, OLD, OLD, ""),
    ],
)
def test_only_what_the_guest_uses_counts(
    text: str, features: frozenset[str], source: Processor, target: Processor, refusal: str
) -> None:
    found = "".join(obstacles(text, features, source, target))
    assert refusal in found and bool(found) == bool(refusal)


def test_a_node_without_kvm_is_refused_with_its_reason() -> None:
    (reason,) = refusals("", Run("kvm"), Node("n2", Offer("tcg", "no module")))
    assert reason.startswith("the VM runs with KVM, which node 'n2' does not support: no module; ")


def test_a_guest_gains_nothing_on_a_better_processor_and_so_can_return() -> None:
    config = VmConfig.parse(100, "cpu: host\n")
    at_first = cpu_argument(config, "kvm", OLD.address_bits)
    moved = processors.argument_on_target(at_first, OLD, NEW)
    assert moved == "host,host-phys-bits=on,host-phys-bits-limit=39,-avx,-avx2"
    assert processors.needs(config, moved, V2, NEW) == OLD
    assert processors.argument_on_target(moved, OLD, NEW) == moved


def test_a_guest_whose_cpu_is_unknown_does_not_arrive() -> None:
    with pytest.raises(GuestError, match="exact CPU is unknown"):
        processors.argument_on_target("", None, NEW)
