"""Builds QEMU's arguments for devices other than disks and network cards."""

from __future__ import annotations

from collections.abc import Iterator

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine import layout, spice

TPM = "tpm"
"""The id of the character device that connects QEMU to the guest's swtpm."""


def iommu(config: VmConfig, accelerator: str) -> list[str]:
    """Returns the arguments for the guest's IOMMU. They must come before all devices that use it."""
    machine = config.machine
    bits = f",aw-bits={machine.aw_bits}" if machine.aw_bits else ""
    match machine.viommu:
        case "intel":
            remap = ",intremap=on,caching-mode=on" if accelerator == "kvm" else ""
            return ["-device", f"intel-iommu{remap}{bits}"]
        case "virtio":
            return ["-device", f"virtio-iommu-pci,{layout.place(config, 'viommu')}{bits}"]
    return []


def peripherals(config: VmConfig, tpm_fd: int | None) -> list[str]:
    """Returns the arguments for the watchdog, random number generator, sound card, TPM and agent ports."""
    return [*_watchdog(config), *_rng(config), *_audio(config), *_tpm(config, tpm_fd), *_agents(config)]


def _watchdog(config: VmConfig) -> Iterator[str]:
    if watchdog := config.watchdog:
        address = f",{layout.place(config, 'watchdog')}" if watchdog.model == "i6300esb" else ""
        yield from ("-device", f"{watchdog.model},id=watchdog{address}")
        yield from ("-action", f"watchdog={watchdog.action}")


def _rng(config: VmConfig) -> Iterator[str]:
    if (rng := config.rng) is None:
        return
    source = "/dev/urandom" if rng.source == "/dev/hwrng" else rng.source  # only root may read /dev/hwrng
    limit = f",max-bytes={rng.max_bytes},period={rng.period_ms}" if rng.max_bytes else ""
    yield from ("-object", f"rng-random,id=rng0-source,filename={source}")
    yield from ("-device", f"virtio-rng-pci,id=rng0,rng=rng0-source,{layout.place(config, 'rng0')}{limit}")


def _audio(config: VmConfig) -> Iterator[str]:
    if (audio := config.audio) is None:
        return
    yield from ("-audiodev", f"{audio.driver if spice.wanted(config) else 'none'},id=audio0-backend")
    address = f"id=audio0,{layout.place(config, 'audio0')}"
    if audio.device == "AC97":
        yield from ("-device", f"AC97,{address},audiodev=audio0-backend")
        return
    yield from ("-device", f"{audio.device},{address}")
    for number, codec in enumerate(("hda-micro", "hda-duplex")):
        yield from (
            "-device",
            f"{codec},id=audio0-codec{number},bus=audio0.0,cad={number},audiodev=audio0-backend",
        )


def _tpm(config: VmConfig, fd: int | None) -> Iterator[str]:
    if "tpmstate0" not in config.disks or fd is None:
        return
    yield from ("-chardev", f"socket,id={TPM},fd={fd}")
    yield from ("-tpmdev", f"emulator,id=tpmdev,chardev={TPM}")
    yield from ("-device", "tpm-tis,tpmdev=tpmdev")


def _agents(config: VmConfig) -> Iterator[str]:
    """Returns the arguments for the virtio-serial ports that the SPICE agents in the guest use.

    Through these ports, the guest shares its clipboard, screen layout and folders with the console client.
    """
    if config.vga.clipboard:
        yield from ("-chardev", "qemu-vdagent,id=vdagent,name=vdagent,clipboard=on")
        yield from ("-device", "virtserialport,bus=vserial0.0,chardev=vdagent,name=com.redhat.spice.0")
    yield from spice.channels(config)
