"""Tests that every documented parameter of the Proxmox VE API exists."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator

import pytest
from generators.declarations import all_methods
from known_api import allowed_values, known_methods, needs_schema, schema_cases

from kvorum.api.declaration import Method
from kvorum.api.declaration.decode import Decoder
from kvorum.core.errors import ParameterError
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import options
from kvorum.guests.operations.vm.methods.disks import ResizeParameters

PATH = {"node": "n1", "vmid": "100", "storage": "local"}
HERE = [method for method in all_methods() if (method.verb, method.path) in known_methods()]
BETWEEN_NODES = {"migration_type", "with-conntrack-state"}
REFUSED = {
    "POST /nodes/{node}/lxc/{vmid}/migrate": {"online"},
    # The documented maximum is 65536, which is no port.
    "POST /cluster/metrics/server/{id}": {"port"},
    "PUT /cluster/metrics/server/{id}": {"port"},
    "POST /cluster/sdn/zones": {"vxlan-port"},
    "PUT /cluster/sdn/zones/{zone}": {"vxlan-port"},
    # Values that are refused, because silently ignoring them would do harm.
    "POST /nodes/{node}/qemu": {"ha-managed"},
    "POST /nodes/{node}/lxc": {"ha-managed"},
    "POST /nodes/{node}/qemu/{vmid}/status/start": BETWEEN_NODES,
    "DELETE /nodes/{node}/disks/directory/{name}": {"cleanup-config", "cleanup-disks"},
    "DELETE /nodes/{node}/disks/lvm/{name}": {"cleanup-config"},
    "DELETE /nodes/{node}/disks/lvmthin/{name}": {"cleanup-config", "cleanup-disks"},
    "DELETE /nodes/{node}/disks/zfs/{name}": {"cleanup-config", "cleanup-disks"},
}


def name(method: Method) -> str:
    return f"{method.verb} {method.path}"


def refusals(method: Method) -> Iterator[tuple[str, str, str]]:
    """Yields ``(parameter, value, error message)`` for each documented value that the method refuses."""
    decoder = Decoder(method.parameters)
    path = {part: PATH.get(part, "x") for part in re.findall(r"\{(\w+)\}", method.path)}
    for parameter, facts in known_methods()[method.verb, method.path]["parameters"].items():
        name = parameter.replace("[n]", "0")
        for value in allowed_values(facts) or [""] if parameter not in path else []:
            try:
                decoder.decode(path, [(name, value)])
            except ParameterError as error:
                if name in error.errors:
                    yield name, value, error.errors[name]


@needs_schema
@pytest.mark.parametrize("method", schema_cases(HERE), ids=name)
def test_every_documented_parameter_is_known(method: Method) -> None:
    assert not [name for name, _, message in refusals(method) if "not defined in schema" in message]


@needs_schema
@pytest.mark.parametrize("method", schema_cases(HERE), ids=name)
def test_every_documented_value_is_taken(method: Method) -> None:
    refused = {parameter for parameter, value, _ in refusals(method) if value not in ("", "0")}
    assert refused == REFUSED.get(name(method), set())


PLAIN = {
    "audio0": "device=AC97",
    "machine": "q35",
    "net0": "model=virtio",
    "numa0": "cpus=0,memory=64,hostnodes=0",
    "usb0": "host=1-1",
    "virtiofs0": "media",
}
"""A base value for each setting, to which the tests append one sub-option at a time.

Drives are not listed. Their base value is a volume.
"""


def settings() -> Iterator[tuple[str, str]]:
    """Yields ``(setting, value)`` for each documented value of a guest setting or of its sub-options."""
    for parameter, facts in known_methods()["PUT", "/nodes/{node}/qemu/{vmid}/config"]["parameters"].items():
        key, parts = parameter.replace("[n]", "0"), facts.get("format")
        with contextlib.suppress(ValueError):
            options.SCHEMA.option(key)
            base = PLAIN.get(key, "local:100/vm-100-disk-0.raw" if is_disk_key(key) else "")
            yield from ((key, value) for value in allowed_values(facts))
            for part, part_schema in parts.items() if isinstance(parts, dict) else ():
                before = "" if part_schema.get("default_key") or f"{part}=" in base else f"{base},"
                yield from ((key, f"{before}{part}={value}") for value in allowed_values(part_schema))


@needs_schema
def test_every_documented_value_of_a_setting_is_taken() -> None:
    refused = {}
    for key, value in settings():
        try:
            options.SCHEMA.check(key, value)
        except ValueError as error:
            refused[key, value] = str(error)
    assert refused == {}


@needs_schema
def test_every_documented_value_of_a_containers_setting_is_taken() -> None:
    plain = {"rootfs": "local:1", "mp0": "local:1,mp=/a", "net0": "name=eth0", "dev0": "/dev/a"}
    for parameter, facts in known_methods()["PUT", "/nodes/{node}/lxc/{vmid}/config"]["parameters"].items():
        key, parts = parameter.replace("[n]", "0"), facts.get("format")
        if key not in ("delete", "digest", "node", "revert", "vmid"):
            ContainerConfig.schema.option(key)
            for value in allowed_values(facts):
                ContainerConfig.schema.check(key, value)
            for part, part_schema in parts.items() if isinstance(parts, dict) else ():
                for value in allowed_values(part_schema):
                    ContainerConfig.schema.check(key, f"{plain.get(key, '')},{part}={value}")


def test_a_pattern_is_about_the_whole_value() -> None:
    for method in all_methods():
        for key, field in method.parameters.model_fields.items():
            for pattern in filter(
                None, (getattr(constraint, "pattern", None) for constraint in field.metadata)
            ):
                alternatives = "|" in re.sub(r"\(.*\)|\[.*\]", "", pattern)
                ends = pattern.endswith(("$", ".*")) or pattern == "^/"
                assert pattern.startswith("^") and ends and not alternatives, f"{name(method)}: {key}"


@pytest.mark.parametrize(
    ("typed", "size"),
    [("+1GB", "+1G"), ("512 MiB", "512M"), ("2g", "2G"), ("+1.5T", "+1.5T"), ("1024", "1024")],
)
def test_a_size_is_read_in_any_spelling(typed: str, size: str) -> None:
    path_values = {"node": "n1", "vmid": "100"}
    decoded = Decoder(ResizeParameters).decode(path_values, [("disk", "scsi0"), ("size", typed)])
    assert isinstance(decoded, ResizeParameters) and decoded.size == size
