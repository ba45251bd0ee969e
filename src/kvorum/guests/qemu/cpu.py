"""Translates a guest's CPU type to QEMU's ``-cpu`` argument.

The types ``x86-64-v2`` to ``x86-64-v4`` are the levels of the x86-64 psABI. QEMU has no models with these
names, so the argument is ``qemu64`` with the level's features.
"""

from __future__ import annotations

from kvorum.guests.config import Cpu, GuestConfig

_V2 = ("+cx16", "+lahf-lm", "+popcnt", "+pni", "+sse4.1", "+sse4.2", "+ssse3")
_V3 = ("+aes", "+avx", "+avx2", "+bmi1", "+bmi2", "+f16c", "+fma", "+abm", "+movbe", "+xsave")
_V4 = ("+avx512f", "+avx512bw", "+avx512cd", "+avx512dq", "+avx512vl")
_LEVELS: dict[str, tuple[str, ...]] = {
    "x86-64-v2": _V2,
    "x86-64-v2-AES": (*_V2, "+aes"),
    "x86-64-v3": (*_V2, *_V3),
    "x86-64-v4": (*_V2, *_V3, *_V4),
}
_HYPER_V = (
    "hv-relaxed", "hv-vapic", "hv-spinlocks=0x1fff", "hv-time", "hv-vpindex", "hv-runtime", "hv-synic",
    "hv-stimer", "hv-tlbflush", "hv-ipi", "hv-frequencies",
)  # fmt: skip
"""The features that QEMU's manual ("Hyper-V Enlightenments") recommends for Windows. They need KVM."""
_WINDOWS = frozenset({"w2k8", "wvista", "win7", "win8", "win10", "win11"})
"""The versions of Windows that can use Hyper-V features."""


def cpu_argument(config: GuestConfig, accelerator: str) -> str:
    """Returns the value of ``-cpu``. Without KVM, the type ``host`` becomes ``max`` (all TCG features)."""
    cpu = config.cpu
    model, features = cpu.type, _LEVELS.get(cpu.type, ())
    if cpu.type in _LEVELS:
        model = "qemu64"
    elif cpu.type == "host" and accelerator != "kvm":
        model = "max"
    features += cpu.flags
    if cpu.options.get("hidden") == "1" and accelerator == "kvm":
        features += ("kvm=off",)
    if accelerator == "kvm" and config.text("ostype") in _WINDOWS:
        vendor = cpu.options.get("hv-vendor-id")
        features += (*_HYPER_V, *((f"hv-vendor-id={vendor}",) if vendor else ()))
    features += _phys_bits_and_level(cpu)
    if accelerator == "kvm" and cpu.type not in ("host", "max"):
        features += ("enforce",)
    return ",".join((model, *features))


def _phys_bits_and_level(cpu: Cpu) -> tuple[str, ...]:
    """Returns the ``-cpu`` properties for the number of physical address bits and for the CPUID level."""
    properties = []
    if bits := cpu.options.get("phys-bits"):
        properties.append("host-phys-bits=on" if bits == "host" else f"phys-bits={bits}")
    properties += [f"{key}={cpu.options[key]}" for key in ("guest-phys-bits", "level") if key in cpu.options]
    return tuple(properties)
