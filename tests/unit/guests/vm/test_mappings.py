"""Tests the settings for passthrough, and the files with the mappings."""

from __future__ import annotations

import pytest

from kvorum.guests.model.vm_config import VmConfig, options
from kvorum.guests.model.vm_config.passthrough import HostPci
from kvorum.guests.vm.passthrough import mappings
from kvorum.guests.vm.passthrough.mappings import Entry, Kind

FILE = """# by hand
gpu
\tmap id=10DE:2786,iommugroup=14,node=n1,path=0000:01:00,subsystem-id=1043:8863
\tmap id=10de:2786,node=n10,path=0000:41:00.0;0000:41:00.1
\tdescription for n1

hba  # the second one
    map id=1000:0072,node=n1,path=02:00.0
    map nonsense
"""


@pytest.mark.parametrize(
    ("text", "addresses"),
    [
        ("01:00", ("0000:01:00",)),
        ("host=0000:0A:00.0;0a:00.1,pcie=1", ("0000:0a:00.0", "0000:0a:00.1")),
        ("10000:e1:00.0,rombar=0", ("10000:e1:00.0",)),
        ("mapping=gpu,mdev=nvidia-256,driver=keep", ()),
    ],
)
def test_an_address_gets_its_domain(text: str, addresses: tuple[str, ...]) -> None:
    assert HostPci.parse(text).addresses == addresses


@pytest.mark.parametrize(
    ("key", "value", "message"),
    [
        ("hostpci0", "1:0", "not a PCI address"),
        ("hostpci0", "01:00.8", "not a PCI address"),
        ("hostpci0", "pcie=1", "needs either a PCI address or mapping"),
        ("hostpci0", "01:00,mapping=gpu", "not both"),
        ("hostpci0", "mapping=../usb/key", "not a mapping's name"),
        ("hostpci0", "01:00,romfile=../../../etc/shadow", "not the name of a file in /usr/share/kvm"),
        ("hostpci0", "01:00,romfile=/etc/shadow", "not the name of a file in /usr/share/kvm"),
        ("hostpci0", "01:00,mdev=../x", "not a type of mediated device"),
        ("hostpci0", "01:00.0;01:00.1,mdev=a", "needs exactly one PCI address"),
        ("hostpci0", "01:00,vendor-id=10de", "write four hexadecimal digits"),
        ("hostpci0", "01:00,driver=other", "choose one of vfio, keep"),
        ("virtiofs0", "cache=never", "needs the name of a directory mapping"),
        ("virtiofs0", "/srv/media", "not a mapping's name"),
        ("virtiofs0", "media,cache=some", "choose one of auto"),
        ("usb0", "mapping=a/b", "not a mapping's name"),
    ],
)
def test_a_wrong_setting_is_refused_with_its_reason(key: str, value: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        options.SCHEMA.check(key, value)


@pytest.mark.parametrize(
    ("text", "display"),
    [
        ("hostpci0: 01:00,x-vga=on", "none"),
        ("hostpci0: 01:00,x-vga=1\nvga: std", "std"),
        ("hostpci0: 01:00", "std"),
    ],
)
def test_a_primary_gpu_replaces_only_the_default_display(text: str, display: str) -> None:
    assert VmConfig.parse(100, text).vga.type == display


def test_a_file_is_read_without_its_invalid_lines_and_is_written_back_unchanged() -> None:
    found = mappings.read(Kind.PCI, FILE)
    assert found["gpu"].on("n1") == (Entry("n1", "0000:01:00", "10de:2786", "1043:8863", 14),)
    assert found["hba"].entries == (Entry("n1", "0000:02:00.0", "1000:0072"),)
    assert mappings.render(mappings.parse(FILE)) == FILE


@pytest.mark.parametrize("name", ["  hba", "hba:", "pci: hba", "hba 2"])
def test_a_mistyped_name_does_not_give_its_devices_to_the_mapping_above(name: str) -> None:
    text = FILE.replace("hba  # the second one", name)
    assert len(mappings.read(Kind.PCI, text)["gpu"].entries) == 2


def test_only_a_nodes_own_entries_follow_its_new_name_and_its_removal() -> None:
    assert mappings.rename_node(FILE, "n1", "hp") == FILE.replace("node=n1,", "node=hp,")
    left = mappings.read(Kind.PCI, mappings.without_node(FILE, "n1"))
    assert {name: [entry.node for entry in each.entries] for name, each in left.items()} == {
        "gpu": ["n10"],
        "hba": [],
    }


@pytest.mark.parametrize(
    "path", ["/", "//", "/etc", "//etc/pve/priv", "/proc/1", "/dev", "srv", "/srv/../etc"]
)
def test_a_directory_with_the_nodes_secrets_or_kernel_is_never_shared(path: str) -> None:
    with pytest.raises(ValueError, match=f"path={path} "):
        Entry.parse(Kind.DIRECTORY, f"node=n1,path={path}")
