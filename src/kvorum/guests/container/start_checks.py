"""Lists the steps of a container's start that may refuse it without I/O, for ``placement.rehearsal``."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator
from functools import partial

from kvorum.core.guest_errors import GuestConfigError, GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.container.lxc import raw_lines
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.fit import Offer
from kvorum.storage import names


def steps(config: ContainerConfig, offer: Offer) -> Iterator[Callable[[], object]]:
    """Yields the steps for a node with this offer. Each may raise ``KvorumError``."""
    yield config.check_complete
    yield partial(raw_lines.translated, config)
    yield partial(first_process, config)
    for key, mount in config.mounts.items():
        if mount.volume is not None:
            yield partial(check_is_disk, config.vmid, key, mount.volume)
    for key, card in config.cards.items():
        yield partial(offer.check_card, config.vmid, key, card.nic, is_behind_nat=False)


def first_process(config: ContainerConfig) -> list[str]:
    """Returns the words of ``entrypoint``, or [] for LXC's choice. Raises ``GuestConfigError``."""
    try:
        return shlex.split(config.text("entrypoint"))
    except ValueError as error:
        raise GuestConfigError(f"{config.label} can't start: entrypoint: {str(error).lower()}") from None


def check_is_disk(vmid: int, key: str, volume: VolumeId) -> None:
    """Raise ``GuestError`` if a volume is a folder, as Proxmox VE makes them on ZFS and for the size 0."""
    if names.is_subvolume(volume):
        raise GuestError(
            f"CT {vmid}: {key}: '{volume}' is a folder, but Kvorum keeps a container's files in volumes with "
            f"ext4; copy it into one with 'pct convert {vmid}', or use the folder's path as a bind mount"
        )
    if names.content(volume) != "images":
        raise GuestError(f"CT {vmid}: {key}: '{volume}' is not a guest's volume; choose another one")
