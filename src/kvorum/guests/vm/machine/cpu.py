"""Translates a guest's CPU type to QEMU's ``-cpu`` argument, and reads such an argument back. Does no I/O.

The types ``x86-64-v2`` to ``x86-64-v4`` are the levels of the x86-64 psABI. QEMU has no models with these
names, so the argument is ``qemu64`` with the level's features.

A guest keeps its argument for as long as its memory lives: a migration sends it, and saved memory has it in
``runningcpu``. So the argument also tells the guest's accelerator and address bits, even if an older version
wrote it.
"""

from __future__ import annotations

from collections.abc import Iterable

from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.processor import DEFAULT_ADDRESS_BITS, Processor
from kvorum.guests.model.vm_config import Cpu, VmConfig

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
"""The basic Hyper-V features for Windows. They need KVM."""
_MORE_HYPER_V = {"hv-stimer-direct": "hv-stimer", "hv-tlbflush-ext": "hv-tlbflush", "hv-xmm-input": ""}
"""More features that QEMU's manual ("Hyper-V Enlightenments") recommends, each with its prerequisite.

The manual's other features depend on the processor, serve only nested guests, or stop a guest that crashes.
"""
_WINDOWS = frozenset({"w2k8", "wvista", "win7", "win8", "win10", "win11"})
"""The versions of Windows that can use Hyper-V features."""
_HOST_MODELS = ("host", "max")
_HOST_BITS, _LIMIT = "host-phys-bits=on", "host-phys-bits-limit"


def cpu_argument(config: VmConfig, accelerator: str, host_bits: int) -> str:
    """Returns the value of ``-cpu`` for a guest that boots on a processor with ``host_bits`` address bits.

    Without KVM, the type ``host`` becomes ``max`` (all TCG features).
    """
    cpu = config.cpu
    added = ["+lahf-lm"] if cpu.type == "kvm64" else []  # 64-bit Windows needs it
    if accelerator != "kvm":
        return _argument(config, accelerator, added, _configured_bits(cpu))
    if cpu.type not in _HOST_MODELS:
        added.append("+kvm-pv-unhalt")  # paravirtual spinlocks
    if config.text("ostype") in _WINDOWS:
        removed = {flag[1:].replace("_", "-") for flag in cpu.flags if flag[0] == "-"}
        added += [f"+{name}" for name, needed in _MORE_HYPER_V.items() if not {name, needed} & removed]
    return _argument(config, accelerator, added, _fitting_bits(config, host_bits))


def check_known(argument: str) -> None:
    """Raise ``GuestError`` if a running guest's ``-cpu`` is unknown, so that no QEMU could take it over."""
    if not argument:
        raise GuestError("the running VM's exact CPU is unknown; shut the VM down, and start it again")


def _argument(config: VmConfig, accelerator: str, added: Iterable[str], bits: Iterable[str]) -> str:
    cpu = config.cpu
    model, features = cpu.type, _LEVELS.get(cpu.type, ())
    if cpu.type in _LEVELS:
        model = "qemu64"
    elif cpu.type == "host" and accelerator != "kvm":
        model = "max"
    features += (*added, *cpu.flags)  # QEMU lets -NAME win over +NAME
    if cpu.options.get("hidden") == "1" and accelerator == "kvm":
        features += ("kvm=off",)
    if accelerator == "kvm" and config.text("ostype") in _WINDOWS:
        vendor = cpu.options.get("hv-vendor-id")
        features += (*_HYPER_V, *((f"hv-vendor-id={vendor}",) if vendor else ()))
    features += (*bits, *(f"{k}={cpu.options[k]}" for k in ("guest-phys-bits", "level") if k in cpu.options))
    if accelerator == "kvm" and cpu.type not in _HOST_MODELS:
        features += ("enforce",)
    return ",".join((model, *features))


def _configured_bits(cpu: Cpu) -> tuple[str, ...]:
    bits = cpu.options.get("phys-bits")
    return (_HOST_BITS if bits == "host" else f"phys-bits={bits}",) if bits else ()


def _fitting_bits(config: VmConfig, host_bits: int) -> tuple[str, ...]:
    """Returns the properties that give a guest under KVM no more address bits than the processor has."""
    wanted = config.cpu.options.get("phys-bits", "")
    bits = min(int(wanted), host_bits) if wanted.isdigit() else host_bits
    if config.cpu.type in _HOST_MODELS or wanted == "host":
        return (_HOST_BITS, f"{_LIMIT}={bits}")  # these types ignore phys-bits
    # Only the area for memory hotplug takes a guest near the end of QEMU's default address space.
    if wanted or ("memory" in config.hotplug and bits < DEFAULT_ADDRESS_BITS):
        return (f"phys-bits={bits}",)
    return ()


def model_of(argument: str) -> str:
    """Returns the CPU model of a ``-cpu`` argument."""
    return argument.partition(",")[0]


def follows_host(argument: str) -> bool:
    """Returns whether the features of a ``-cpu`` argument are those of the node that QEMU runs on."""
    return model_of(argument) in _HOST_MODELS


def accelerator_of(argument: str) -> str:
    """Returns the accelerator for which a ``-cpu`` argument was built."""
    names = {word.partition("=")[0] for word in argument.split(",")}
    return "kvm" if names & {"host", "enforce", "hv-relaxed", "kvm", _LIMIT} else "tcg"


def address_bits(argument: str) -> int | None:
    """Returns the address bits that a ``-cpu`` argument sets, or ``None`` if it leaves them to QEMU."""
    values = dict(word.split("=", 1) for word in argument.split(",") if "=" in word)
    ignores_phys_bits = follows_host(argument) and accelerator_of(argument) == "kvm"
    bits = values.get(_LIMIT if ignores_phys_bits or _LIMIT in values else "phys-bits", "")
    return int(bits) if bits.isdigit() else None


def without_features(argument: str, features: Iterable[str]) -> str:
    """Returns a ``-cpu`` argument that also turns the given features off."""
    words = argument.split(",")
    return ",".join((*words, *(f"-{name}" for name in sorted(features) if f"-{name}" not in words)))


def without_enforce(argument: str) -> str:
    """Returns a ``-cpu`` argument with which QEMU starts even if the processor lacks features."""
    return ",".join(word for word in argument.split(",") if word != "enforce")


def level_features(cpu: Cpu) -> frozenset[str] | None:
    """Returns the features that a type such as ``x86-64-v3`` needs, or ``None`` for any other type."""
    if cpu.type not in _LEVELS:
        return None
    removed = {_spelled(flag[1:]) for flag in cpu.flags if flag[0] == "-"}
    return frozenset(flag[1:] for flag in _LEVELS[cpu.type] if _spelled(flag[1:]) not in removed)


def _spelled(feature: str) -> str:
    return feature.replace("_", "-").replace(".", "-")  # QEMU accepts sse4.1, sse4_1 and sse4-1


def best_level(processor: Processor) -> str:
    """Returns the highest type from ``x86-64-v2`` upwards that a processor can run, or else ``host``."""
    fitting = [name for name, flags in _LEVELS.items() if {flag[1:] for flag in flags} <= processor.features]
    return fitting[-1] if fitting else "host"
