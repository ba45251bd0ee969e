"""Proposes the checks that an application can get by itself. Each counts only once it has passed."""

from __future__ import annotations

from dataclasses import replace

from kvorum.guests.container import image_roots, inside
from kvorum.guests.container.templates import application, oci
from kvorum.guests.container.templates.image_record import Record
from kvorum.guests.lifecycle.container_runner import attachment_of
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.checks import Check
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.model.running import Running
from kvorum.host_network.vnets import stored
from kvorum.store import Store


def is_application(guest: Running) -> bool:
    """Returns whether a running guest is a container without an init system."""
    return isinstance(guest.config, ContainerConfig) and not guest.config.boots_a_system


async def image_of(manager: GuestManager, guest: Running) -> Record | None:
    """Returns the record of a running application's image. Raises ``KvorumError``."""
    config, attachment = guest.config, attachment_of(manager, guest.vmid)
    if not isinstance(config, ContainerConfig) or attachment is None or ROOT not in attachment.mounted:
        return None
    root = replace(attachment.mounted[ROOT], target="/")
    return await image_roots.read_record(inside.tree_of(config, {ROOT: root}))


def proposals(store: Store, vmid: int, image: Record | None) -> list[Check]:
    """Returns the best check first: the image's health check, a published port, or a declared one."""
    if image is None:
        return []
    published = [
        each.to_port for each in stored.forwards(store) if (each.vmid, each.protocol) == (vmid, "tcp")
    ]
    declared = [each.inside for each in application.ports_in(image.ports) if each.protocol == "tcp"]
    # The container can write its record, so the limits of an image's command apply again.
    command = oci.Process(healthcheck={"Test": ["CMD", *image.health_command]}).health_command
    checks = [
        Check(command=command, automatic=True),
        Check(port=min(published or declared, default=0), automatic=True),
    ]
    return [check for check in checks if check]
