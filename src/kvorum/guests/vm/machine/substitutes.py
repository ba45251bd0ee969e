"""Names the settings that a guest starts without, because it does not need them to work. Does no I/O.

The guest keeps the devices that it has drivers for. The modules that build the command line do the replacing.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine import firmware, spice


def warnings(config: VmConfig) -> Iterator[tuple[str, str]]:
    """Yields the key of each setting that has less effect than it says, with what happens and what to do."""
    efidisk = config.disks.get("efidisk0")
    if config.efi and efidisk and efidisk.flag("pre-enrolled-keys") and not firmware.has_secure_boot(config):
        yield "efidisk0", "Secure Boot is off, because it needs the machine type q35; set 'machine: q35'"
    if not spice.wanted(config):
        if config.audio is not None and config.audio.driver == "spice":
            yield "audio0", "the sound card is silent, because the VM has no SPICE display; set 'vga: qxl'"
        for key in (key for key, usb in config.usbs.items() if usb.spice):
            yield key, "the port stays empty, because the VM has no SPICE display; set 'vga: qxl'"
    if config.vga.type == "virtio-gl":
        yield "vga", "the display has no 3D acceleration, because virtio-gl is not supported; set 'virtio'"
    if config.rng is not None and config.rng.source == "/dev/hwrng":
        yield "rng0", "the VM reads /dev/urandom, which the node's kernel feeds from /dev/hwrng; set that"
    if "hugepages" in config.settings:
        yield "hugepages", "the VM uses the kernel's transparent huge pages instead; remove the setting"
