"""Tests that a guest's CPU and DIMM slots fit the node's processor, and the errors if they can't."""

from __future__ import annotations

import itertools

import pytest

from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.processor import Processor
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine import cpu, limits, memory

HOTPLUG = "numa: 1\nhotplug: memory\n"


def config(text: str) -> VmConfig:
    return VmConfig.parse(100, text + "\n")


def words(text: str, accelerator: str = "kvm", host_bits: int = 46) -> list[str]:
    return cpu.cpu_argument(config(text), accelerator, host_bits).split(",")


@pytest.mark.parametrize("accelerator", ["kvm", "tcg"])
def test_kvm64_has_the_instruction_that_windows_needs(accelerator: str) -> None:
    assert "+lahf-lm" in words("cpu: kvm64", accelerator)


def test_named_types_get_paravirtual_spinlocks_under_kvm() -> None:
    assert "+kvm-pv-unhalt" in words("") and "+kvm-pv-unhalt" in words("cpu: EPYC")
    assert "+kvm-pv-unhalt" not in words("", "tcg")


def test_a_hyper_v_feature_goes_with_the_feature_that_it_needs() -> None:
    assert {"+hv-stimer-direct", "+hv-tlbflush-ext", "+hv-xmm-input"} <= set(words("ostype: win11"))
    reduced = words("ostype: win11\ncpu: host,flags=-hv_stimer;-hv-xmm-input")
    assert [word for word in reduced if word.startswith("+hv")] == ["+hv-tlbflush-ext"]


@pytest.mark.parametrize(
    ("argument", "accelerator"),
    [
        ("kvm64", "tcg"),
        ("max,host-phys-bits=on", "tcg"),
        ("host,kvm=off,phys-bits=39,level=20", "kvm"),
        ("qemu64,+cx16,+lahf-lm,+popcnt,+pni,+sse4.1,+sse4.2,+ssse3,+aes,enforce", "kvm"),
        ("EPYC,hv-relaxed,hv-vapic,hv-spinlocks=0x1fff,hv-time,hv-ipi,hv-frequencies,enforce", "kvm"),
    ],
)
def test_the_argument_of_the_oldest_saved_memory_tells_its_accelerator(
    argument: str, accelerator: str
) -> None:
    assert cpu.accelerator_of(argument) == accelerator


@pytest.mark.parametrize("accelerator", ["kvm", "tcg"])
def test_an_argument_tells_its_accelerator(accelerator: str) -> None:
    types = ("host", "max", "kvm64", "x86-64-v3")
    options = ("", ",phys-bits=host", ",phys-bits=42", ",hidden=1", ",flags=+kvm-pv-unhalt;+hv-relaxed")
    for name, option, ostype in itertools.product(types, options, ("l26", "win11")):
        guest = config(f"cpu: {name}{option}\nostype: {ostype}")
        assert cpu.accelerator_of(cpu.cpu_argument(guest, accelerator, 46)) == accelerator


@pytest.mark.parametrize(
    ("text", "host_bits", "bits"),
    [
        ("cpu: host", 39, 39),
        ("cpu: max", 52, 52),
        ("cpu: host,phys-bits=39", 46, 39),
        ("cpu: EPYC,phys-bits=host", 43, 43),
        ("cpu: EPYC,phys-bits=48", 43, 43),
        (HOTPLUG, 39, 39),
        (HOTPLUG, 46, None),
        ("", 39, None),
    ],
)
def test_a_guest_gets_no_more_address_bits_than_the_processor_has(
    text: str, host_bits: int, bits: int | None
) -> None:
    assert cpu.address_bits(cpu.cpu_argument(config(text), "kvm", host_bits)) == bits


@pytest.mark.parametrize("bits", range(36, 53))
def test_the_area_for_dimms_leaves_room_for_pci_devices(bits: int) -> None:
    size = memory.memory(config(HOTPLUG + "memory: 1024"), f"qemu64,phys-bits={bits}")[1]
    values = {key: int(value.rstrip("M")) for key, value in (part.split("=") for part in size.split(","))}
    end_gib = 4 + (values["maxmem"] - values["size"]) / 1024 + values["slots"]
    assert values["slots"] > 0 and end_gib + 32 <= 2 ** (bits - 30)


@pytest.mark.parametrize("argument", ["qemu64", "max,host-phys-bits=on", "host", "host,phys-bits=39"])
def test_a_guest_whose_argument_limits_no_address_bits_keeps_its_slots(argument: str) -> None:
    assert (
        memory.memory(config(HOTPLUG + "memory: 1024"), argument)[1] == "size=1024M,slots=160,maxmem=508928M"
    )


@pytest.mark.parametrize(("bits", "mib", "most"), [(36, 16384, 10240), (32, 1024, 1024)])
def test_too_much_memory_for_the_address_bits_names_the_limit(bits: int, mib: int, most: int) -> None:
    with pytest.raises(GuestConfigError, match=f"{bits} address bits has room for {most} MiB at most"):
        memory.memory(config(f"{HOTPLUG}memory: {mib}"), f"qemu64,phys-bits={bits}")


def test_a_missing_feature_is_explained_only_if_it_stopped_qemu() -> None:
    warnings = "".join(
        f"qemu-system-x86_64: warning: host doesn't support requested feature: {feature} [bit 1]\n"
        for feature in ("CPUID.01H:ECX.sse4.1", "CPUID[eax=07h,ecx=00h].EBX.avx2", "MSR(10AH).rdctl-no")
    )
    guest, processor = config("cpu: Haswell"), Processor()
    assert not limits.missing_features(guest, warnings + "another error", processor, booting=True)
    output = warnings + "qemu-system-x86_64: Host doesn't support requested features"
    assert limits.missing_features(guest, output, processor, booting=True).endswith(
        "Haswell: avx2, rdctl-no, sse4.1; run 'qm set 100 --cpu host'"
    )


def test_the_limit_of_vhost_is_named() -> None:
    error = "a used vhost backend has not enough free memory slots left"
    assert "vhost.max_mem_regions" in limits.with_vhost_hint(error)
    assert limits.with_vhost_hint("another error") == "another error"
