"""Checks whether the caller may set, delete or revert the settings of a guest.

For example, changing ``cores`` needs the privilege ``VM.Config.CPU``. Some settings run programs on the node
or expose the node's devices. Only root may change those settings, unless a mapping names the device.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from kvorum.api.access.objects import BRIDGES
from kvorum.api.declaration import Context
from kvorum.core.errors import PermissionDenied
from kvorum.guests.model.config import Disk, GuestConfig, Nic
from kvorum.guests.model.config.drives import is_cloudinit, is_disk_key, parse_drives
from kvorum.guests.model.vm_config import cloud
from kvorum.guests.vm.machine.devices import device_for
from kvorum.storage.names import content
from kvorum.store import Store

_PRIVILEGES = {
    "VM.Config.CPU": (
        "affinity", "cores", "cpu", "cpulimit", "cpuunits", "numa", "smp", "sockets", "vcpus",
    ),
    "VM.Config.Memory": (
        "allow-ksm", "balloon", "hugepages", "keephugepages", "memory", "shares",
    ),
    "VM.Config.Network": ("net",),
    "VM.Config.Cloudinit": (
        "cicustom", "cipassword", "citype", "ciupgrade", "ciuser", "ipconfig", "nameserver", "searchdomain",
        "sshkeys", "kvorum-instance-id",
    ),
    "VM.Config.HWType": (
        "acpi", "amd-sev", "arch", "audio", "bios", "hostpci", "intel-tdx", "ivshmem", "kvm", "machine",
        "machine.layout", "parallel", "rng", "scsihw", "serial", "smbios", "tablet", "usb", "vga", "virtiofs",
        "vmgenid", "watchdog",
    ),
    "VM.Config.Disk": ("unused",),
}  # fmt: skip
"""The settings that each privilege covers, without their index (``net`` stands for ``net0``, ``net1``, …).

The function ``privileges`` handles drives separately. All other settings need ``VM.Config.Options``.
"""
_BY_FAMILY = {family: privilege for privilege, families in _PRIVILEGES.items() for family in families}
_ROOT_ONLY = frozenset({"args", "hookscript", "parallel"})


def privileges(key: str, value: str) -> frozenset[str]:
    """Returns the privileges that are needed to set this value or to remove it."""
    if not is_disk_key(key):
        return frozenset({_BY_FAMILY.get(_family(key), "VM.Config.Options")})
    return frozenset({"VM.Config.CDROM" if _counts_as_cdrom(value) else "VM.Config.Disk"})


def check_change(
    ctx: Context, settings: Mapping[str, str], removed: Iterable[str], config: GuestConfig
) -> None:
    """Check that the caller may set ``settings``, and may delete or revert the keys in ``removed``.

    Raises ``PermissionDenied``.
    """
    path, pending = f"/vms/{config.vmid}", config.pending
    sources = (settings, config.settings, config.ignored, pending.changes, pending.ignored)
    for key in sorted({*settings, *removed}):
        values = [source[key] for source in sources if key in source] or [""]
        for privilege in sorted(frozenset[str]().union(*(privileges(key, value) for value in values))):
            if not ctx.allowed(path, privilege):
                raise PermissionDenied(f"Permission check failed ({path}, {privilege}): '{key}'")
        for value in values:
            _check_use(ctx, key, value)
    check_host_resources(ctx, settings, config)


def check_host_resources(
    ctx: Context, settings: Mapping[str, str], config: GuestConfig | None = None
) -> None:
    """Check that the caller may use the host devices, snippets and bridges that ``settings`` refer to.

    ``config`` is the guest's current configuration. Snippets and bridges are checked only if their settings
    change. Raises ``PermissionDenied``.
    """
    previous = config.settings if config is not None else {}
    for key, value in sorted(settings.items()):
        _check_use(ctx, key, value)
        if key == "cicustom" and value != previous.get(key):
            _check_snippets(ctx, value)
    check_cards(ctx, settings, previous)


def check_cloned(ctx: Context, vmid: int, settings: Mapping[str, str]) -> None:
    """Check that the caller may copy these settings from a guest to its clone. Raises ``PermissionDenied``.

    If the guest has a root-only setting, only root may clone the guest. The exception is ``hookscript``: root
    has chosen the script, and the script gives the clone no access to the node.
    """
    paths = {key for key, disk in parse_drives(settings).items() if disk.file.startswith("/")}
    for key, value in sorted(settings.items()):
        if key != "hookscript" and not ctx.identity.is_root and (key in paths or _root_only(key, value)):
            raise PermissionDenied(
                f"only root can clone VM {vmid}, because it has '{key}'; ask root to clone it or to remove "
                "that setting"
            )
        _check_mapping(ctx, key, value)
    check_cards(ctx, settings, {})


def check_rolled_back(ctx: Context, settings: Mapping[str, str], config: GuestConfig) -> None:
    """Check that the caller may replace a guest's settings with a snapshot's. Raises ``PermissionDenied``."""
    present = config.settings
    differing = sorted(key for key in {*settings, *present} if settings.get(key) != present.get(key))
    for key in differing if not ctx.identity.is_root else ():
        if any(_root_only(key, each[key]) for each in (settings, present) if key in each):
            raise PermissionDenied(
                f"only root can roll VM {config.vmid} back to this snapshot, because that would change "
                f"'{key}'; ask root to do it"
            )
    check_host_resources(ctx, {key: settings[key] for key in differing if key in settings}, config)


def only_root_removes(settings: Mapping[str, str], config: GuestConfig) -> dict[str, str]:
    """Returns the VM's root-only settings that ``settings`` lacks."""
    kept = {key: value for key, value in config.settings.items() if _root_only(key, value)}
    return {
        key: value for key, value in kept.items() if not (key in settings and _root_only(key, settings[key]))
    }


def check_cards(
    ctx: Context,
    settings: Mapping[str, str],
    previous: Mapping[str, str],
    parse: Callable[[str], Nic] = Nic.parse,
) -> None:
    """Check that the caller may use the bridges and VLANs of the network cards in ``settings``.

    ``previous`` contains the guest's previous settings. A card whose bridge and VLANs are unchanged is not
    checked. Raises ``PermissionDenied``.
    """
    for key, value in sorted(settings.items()):
        if _family(key) == "net" and (
            key not in previous or _bridge_and_vlans(parse(value)) != _bridge_and_vlans(parse(previous[key]))
        ):
            _check_bridge(ctx, key, parse(value))


def _family(key: str) -> str:
    return key.rstrip("0123456789")


def _counts_as_cdrom(value: str) -> bool:
    """Returns whether a drive counts as a CD for the purpose of privileges.

    This is true for a cloud-init drive, and for a CD drive that holds an ISO image or has no volume.
    """
    try:
        disk = Disk.parse(value)
    except ValueError:
        return False
    volume = disk.volume
    return is_cloudinit(disk) or (disk.is_cdrom and (volume is None or content(volume) == "iso"))


def _check_use(ctx: Context, key: str, value: str) -> None:
    """Raise ``PermissionDenied`` if only root may set or remove this value, or if it needs a mapping.

    The caller must then be root, or have the right to use that mapping.
    """
    if ctx.identity.is_root or not _root_only(key, value):
        _check_mapping(ctx, key, value)
        return
    action = f"set or remove '{key}'" if value else f"change '{key}'"  # 'args' may hold a secret
    raise PermissionDenied(f"only root can {action}; ask root to make this change")


def _check_mapping(ctx: Context, key: str, value: str) -> None:
    """Require ``Mapping.Use`` on the mapping that a setting names, if it names one."""
    try:
        mapping = device.needs().mapping if value and (device := device_for(key, value)) else ""
    except ValueError:
        return  # an invalid setting has no effect
    if mapping and not ctx.allowed(path := f"/mapping/{mapping}", "Mapping.Use"):
        raise PermissionDenied(f"Permission check failed ({path}, Mapping.Use): '{key}'")


def _root_only(key: str, value: str) -> bool:
    device = device_for(key, value)
    return _family(key) in _ROOT_ONLY or (device is not None and device.only_root_may_change())


def _check_snippets(ctx: Context, value: str) -> None:
    """Require ``Datastore.Allocate`` on each snippet's storage, because snippets may contain secrets."""
    for volume in cloud.custom(value).values():
        path = f"/storage/{volume.storage}"
        if not ctx.allowed(path, "Datastore.Allocate"):
            raise PermissionDenied(f"Permission check failed ({path}, Datastore.Allocate): '{volume}'")


def _bridge_and_vlans(nic: Nic) -> tuple[str | None, str, str]:
    """Returns the options ``bridge``, ``tag`` and ``trunks`` of a network card."""
    return nic.bridge, nic.options.get("tag", ""), nic.options.get("trunks", "")


def bridge_path(store: Store, bridge: str) -> str:
    """Returns the path of a bridge or a vnet.

    A pending vnet counts as a bridge, or its creator could use a node's bridge by taking that name.
    """
    if store.names("sdn"):
        from kvorum.host_network.vnets import stored

        if (vnet := stored.applied(store).vnets.get(bridge)) and not vnet.refusal:
            return f"/sdn/zones/{vnet.zone}/{bridge}"
    return f"{BRIDGES}/{bridge}"


def _check_bridge(ctx: Context, key: str, nic: Nic) -> None:
    """Require ``SDN.Use`` on a network card's bridge.

    If the card has a VLAN tag and no trunks, the privilege is required on that VLAN instead. Only root may
    add a card without a bridge.
    """
    if nic.bridge is None and ctx.identity.is_root:
        return
    if nic.bridge is None:
        raise PermissionDenied(
            f"{key}: only root can add a network card without a bridge, because it reaches every network "
            "of the node; add bridge=BRIDGE"
        )
    path = bridge_path(ctx.store, nic.bridge)
    if nic.tag and not nic.trunks:
        path += f"/{nic.tag}"
    if not ctx.allowed(path, "SDN.Use"):
        raise PermissionDenied(f"Permission check failed ({path}, SDN.Use): '{key}'")
