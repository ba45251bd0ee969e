"""Reads the cluster's custom CPU models. Does no I/O.

The format is that of cpu-models.conf(5) in Proxmox VE's manual. A guest uses this one as ``custom-avx``::

    cpu-model: avx
        reported-model kvm64
        flags +avx;+avx2
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import partial

from kvorum.core import property_string
from kvorum.core.entry_checks import FLAG, EntryType, Key, Known, check_sections
from kvorum.core.findings import Finding
from kvorum.core.sections import Problem, Section, SectionFile
from kvorum.guests.model.vm_config.machine import Cpu

FILE = "virtual-guest/cpu-models.conf"
PREFIX = "custom-"
_TYPE = "cpu-model"
_DEFAULT_MODEL = "kvm64"
_OPTIONS = ("flags", "hv-vendor-id", "phys-bits", "guest-phys-bits", "level")


def parse(text: str) -> dict[str, str]:
    """Maps each valid model's CPU type, such as ``custom-avx``, to the value of ``cpu`` that it stands for.

    A model with an invalid value is left out, because a guest would silently get another CPU.
    """
    models: dict[str, str] = {}
    for section in _file(text).sections:
        if section.type == _TYPE and section.id:
            models.setdefault(PREFIX + section.id, _setting(section))
    return {type: setting for type, setting in models.items() if setting}


def resolve(cpu: Cpu, models: Mapping[str, str]) -> Cpu | None:
    """Returns a CPU without a custom type, or ``None`` if ``models`` lacks its type.

    The guest's own flags and options win over those of the model.
    """
    if not cpu.type.startswith(PREFIX):
        return cpu
    if cpu.type not in models:
        return None
    model = Cpu.parse(models[cpu.type])
    flags = {re.sub("[_.]", "-", flag[1:]): flag for flag in (*model.flags, *cpu.flags)}
    return Cpu(model.type, tuple(flags.values()), {**model.options, **cpu.options})


def missing(type: str) -> Finding:
    """Returns the finding for a custom type that ``resolve`` has not found."""
    return Finding(
        "processor",
        f"/etc/pve/{FILE} has no valid entry '{_TYPE}: {type.removeprefix(PREFIX)}' for the CPU type {type}",
        "add or correct the entry ('pvenode problems' lists its errors), or choose another CPU type",
    )


def problems(text: str, known: Known) -> list[Problem]:
    """Returns the errors in the file."""
    keys = {key: Key(partial(_checked, key), vital=True) for key in ("reported-model", *_OPTIONS)}
    keys["hidden"] = Key(FLAG.parse, vital=True)
    return check_sections(_file(text), {_TYPE: EntryType(keys)}, known)


def _file(text: str) -> SectionFile:
    return SectionFile.parse(text, (_TYPE,), ("reported-model", "hidden", *_OPTIONS))


def _setting(section: Section) -> str:
    """Returns the value of ``cpu`` that a model stands for, or "" if the model is invalid."""
    options = section.options
    try:
        parts = [_checked("reported-model", options.get("reported-model", _DEFAULT_MODEL))]
        parts += [f"{key}={_checked(key, options[key])}" for key in _OPTIONS if key in options]
        parts += ["hidden=1"] if property_string.boolean(options.get("hidden", "0")) else []
    except ValueError:
        return ""
    return ",".join(parts)


def _checked(key: str, value: str) -> str:
    """Returns an option's value as the setting ``cpu`` has it. Raises ``ValueError``."""
    if not value:
        raise ValueError("it has no value")
    if re.search("[,=]", value):
        raise ValueError(f"'{value}' must not contain ',' or '='; separate flags by ';'")
    if key == "reported-model":
        if value.startswith(PREFIX):
            raise ValueError(f"'{value}' is a custom model itself; name one of QEMU's, such as kvm64")
        return Cpu.parse(value).type
    value = ";".join(flag.strip() for flag in value.split(";"))
    Cpu.parse(f"{_DEFAULT_MODEL},{key}={value}")
    return value
