"""Turns the plan for a VMware VM into settings, with the user's storages and bridges. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from urllib.parse import unquote

from kvorum.core.errors import ParameterError
from kvorum.guests.model.config import Nic
from kvorum.storage.imports.vmware import vmx


def parse_map(parameter: str, text: str | None, known: Collection[str]) -> dict[str, str]:
    """Parse ``NAME=VALUE,…``, where names may be percent-encoded. Raises ``ParameterError``."""
    pairs = {}
    for item in filter(None, (text or "").split(",")):
        written, equals, value = (part.strip() for part in item.rpartition("="))
        name = written if written in known else unquote(written)
        if not equals or not value:
            raise ParameterError({parameter: f"'{item[:80]}' is not of the form NAME=VALUE"})
        if name not in known:
            names = ", ".join(f"'{each}'" for each in sorted(known) if each) or "none"
            raise ParameterError({parameter: f"the VM has no '{name[:80]}'; it has: {names}"})
        pairs[name] = value
    return pairs


def card_settings(
    cards: Mapping[str, vmx.Card], bridges: Mapping[str, str], default: str, *, keep_macs: bool
) -> dict[str, str]:
    """Returns the settings of the network cards. A bridge is ``NAME``, ``NAME:VLAN`` or ``none``."""
    settings = {}
    for key, card in cards.items():
        bridge, _, tag = bridges.get(card.network, default).partition(":")
        if bridge == "none":
            continue
        options = {
            "model": card.model, "macaddr": card.mac if keep_macs else "", "tag": tag,
            "link_down": "" if card.is_connected else "1",
        }  # fmt: skip
        text = ",".join(f"{name}={value}" for name, value in options.items() if value)
        try:
            settings[key] = str(Nic.parse(f"{text},bridge={bridge}"))
        except ValueError as error:
            raise ParameterError(
                {"bridge-map" if card.network in bridges else "bridge": str(error)}
            ) from None
    return settings


def state_disks(machine: vmx.Machine, storage: str, format: str | None = None) -> dict[str, str]:
    """Returns the settings that create the volumes of the firmware and the TPM."""
    efi = f"{storage}:1,efitype=4m,pre-enrolled-keys={int(machine.secure_boot)}"
    efi += ",format=qcow2" if format == "qcow2" else ""  # otherwise it would prevent snapshots
    tpm = f"{storage}:1,version=v2.0"
    return ({"efidisk0": efi} if machine.uefi else {}) | ({"tpmstate0": tpm} if machine.has_tpm else {})
