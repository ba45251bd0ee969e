"""Builds QEMU's arguments for the firmware and the board: SeaBIOS or OVMF, SMBIOS, clock and keyboard.

OVMF, the UEFI firmware, comes from Debian. Its code is read-only, and its variables are in a volume of the
guest (``efidisk0``). With Secure Boot, System Management Mode protects the variables. Only the machine type
q35 has this mode, so other guests boot without Secure Boot.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.vm_config import VmConfig

OVMF = Path("/usr/share/OVMF")
"""The directory of Debian's package ovmf."""
WITHOUT_VARIABLES = "/usr/share/ovmf/OVMF.fd"
"""The OVMF image for guests without ``efidisk0``. It has code and variables in one file."""
VARIABLES_BYTES = 540_672
"""The size of the UEFI variable store.

The store's block node must have exactly this size. QEMU maps the whole node into memory directly below the
firmware's code, so a larger node would start at the wrong address.
"""
_OUTDATED_BYTES = 131_072


@dataclass(frozen=True, slots=True)
class Uefi:
    """One variant of OVMF."""

    secure: bool
    """Whether Microsoft's keys are enrolled and Secure Boot is enforced."""

    @property
    def code(self) -> str:
        """The path of the firmware's code."""
        return str(OVMF / ("OVMF_CODE_4M.secboot.fd" if self.secure else "OVMF_CODE_4M.fd"))

    @property
    def variables(self) -> Path:
        """The path of the file from which a new ``efidisk0`` is initialized."""
        return OVMF / ("OVMF_VARS_4M.ms.fd" if self.secure else "OVMF_VARS_4M.fd")


def has_secure_boot(config: VmConfig) -> bool:
    """Returns whether the guest gets the firmware that enforces Secure Boot."""
    disk = config.disks.get("efidisk0")
    return config.efi and disk is not None and disk.flag("pre-enrolled-keys") and config.machine.is_q35


def has_outdated_disk(config: VmConfig) -> bool:
    """Returns whether the guest boots with an EFI disk for the 2 MiB firmware, which Debian does not have."""
    disk = config.disks.get("efidisk0")
    if not config.efi or disk is None:
        return False
    return disk.options.get("efitype", "2m") != "4m" or disk.size_bytes == _OUTDATED_BYTES


def replacement_command(config: VmConfig) -> str:
    """Returns the command that gives the guest a new EFI disk in place of its present one."""
    disk = config.disks["efidisk0"]
    storage = "STORAGE" if disk.volume is None else disk.volume.storage
    keys = ",pre-enrolled-keys=1" if disk.flag("pre-enrolled-keys") else ""
    return f"qm set {config.vmid} --efidisk0 {storage}:1,efitype=4m{keys}"


def check_disk(config: VmConfig) -> None:
    """Raise ``GuestConfigError`` if the EFI disk is outdated. The firmware would erase its variables."""
    if has_outdated_disk(config):
        raise GuestConfigError(
            f"VM {config.vmid}: efidisk0 is for the 2 MiB firmware, and only a normal start converts it; "
            "start the VM without saved memory and without a live restore"
        )


def check_installed(config: VmConfig) -> None:
    """Raise ``GuestConfigError`` if the guest uses UEFI and the package ovmf is not installed.

    This call blocks.
    """
    if not config.efi:
        return
    code = Uefi(has_secure_boot(config)).code if "efidisk0" in config.disks else WITHOUT_VARIABLES
    if not Path(code).exists():
        raise GuestConfigError(
            f"VM {config.vmid}: bios: ovmf: '{code}' does not exist; install Debian's package ovmf"
        ).because(ErrorCode.PACKAGE_MISSING, package="ovmf")


def guest_visible_bytes(key: str, size_bytes: int) -> int:
    """Returns how many bytes of a volume the guest sees. This is the whole volume, except for ``efidisk0``.

    The UEFI variable store in ``efidisk0`` needs an exact size, but some storages round up the size of
    volumes.
    """
    return min(size_bytes, VARIABLES_BYTES) if key == "efidisk0" else size_bytes


def machine_options(config: VmConfig, accelerator: str) -> str:
    """Returns the options that follow the machine type in the value of ``-machine``."""
    text = "" if config.flag("acpi", True) else ",acpi=off"
    if not config.flag("allow-ksm", True):
        text += ",mem-merge=off"
    if config.machine.viommu == "intel" and accelerator == "kvm":
        text += ",kernel-irqchip=split"
    if config.efi and "efidisk0" in config.disks:
        if has_secure_boot(config):
            text += ",smm=on"
        text += ",pflash0=pflash0,pflash1=drive-efidisk0"
    return text


def uefi(config: VmConfig, variables: dict[str, object] | None) -> list[str]:
    """Returns the QEMU arguments that load OVMF's code and variables.

    SeaBIOS uses no variables. QEMU still opens them, so that it can copy them with the other disks.
    """
    if not config.efi:
        return [] if variables is None else ["-blockdev", compact(variables)]
    efidisk = config.disks.get("efidisk0")
    if efidisk is None or variables is None:
        return ["-bios", WITHOUT_VARIABLES]
    variant = Uefi(has_secure_boot(config))
    code = {
        "driver": "raw",
        "node-name": "pflash0",
        "read-only": True,
        "file": {"driver": "file", "filename": variant.code, "read-only": True},
    }
    arguments = [word for node in (code, variables) for word in ("-blockdev", compact(node))]
    if variant.secure:
        arguments += ["-global", "driver=cfi.pflash01,property=secure,value=on"]
    return arguments


def platform(config: VmConfig, accelerator: str) -> list[str]:
    """Returns the arguments for SMBIOS, clock, sleep states, keyboard and boot."""
    arguments = []
    if fields := config.smbios.fields:
        properties = ",".join(f"{key}={value.replace(',', ',,')}" for key, value in fields.items())
        arguments += ["-smbios", f"type=1,{properties}"]
    guid = config.text("vmgenid")
    if len(guid) > 1:
        arguments += ["-device", f"vmgenid,guid={guid}"]
    arguments += [
        "-rtc",
        _clock(config) + (",driftfix=slew" if accelerator == "kvm" or config.flag("tdf") else ""),
    ]
    if accelerator == "kvm" and not config.machine.is_q35:
        arguments += ["-global", "kvm-pit.lost_tick_policy=discard"]
    for setting in _sleep(config):
        arguments += ["-global", setting]
    if "keyboard" in config.settings:
        arguments += ["-k", config.settings["keyboard"]]
    if not config.flag("reboot", True):
        arguments += ["-no-reboot"]
    arguments += ["-boot", "strict=on"]
    return arguments


def _clock(config: VmConfig) -> str:
    start = config.text("startdate", "now")
    if start != "now":
        date, _, time = start.partition("T")
        parts = [f"{int(part):02}" for part in date.split("-")]
        clock = ":".join(f"{int(part):02}" for part in (time or "0:0:0").split(":"))
        return f"base={'-'.join(parts)}T{clock}"
    return "base=localtime" if config.flag("localtime", config.windows) else "base=utc"


def _sleep(config: VmConfig) -> Iterator[str]:
    device = "ICH9-LPC" if config.machine.is_q35 else "PIIX4_PM"
    for state, allowed in config.machine.sleep.items():
        yield f"{device}.disable_{state}={int(not allowed)}"


def compact(node: Mapping[str, object]) -> str:
    """Returns a block node as JSON for the command line."""
    return json.dumps(node, separators=(",", ":"))
