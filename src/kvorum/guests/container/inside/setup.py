"""Sets a container up: once when it is created, and before each start."""

from __future__ import annotations

import asyncio
import secrets
import time
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.recovery import Log
from kvorum.core.resolver import Resolver
from kvorum.guests.container.inside import identity, network, session, standard, system
from kvorum.guests.container.inside.files import Files, Plan
from kvorum.guests.container.inside.jail import Tree
from kvorum.guests.container.inside.network import Family, Interface
from kvorum.guests.model import credentials
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.node_dns import node_dns

LOCALTIME = Path("/etc/localtime")
_INIT = "/sbin/init"
_UNMANAGED = "unmanaged"
_DAY_S = 86_400


@dataclass(frozen=True, slots=True)
class Found:
    """The values for a new container's settings. ``ostype`` is empty for an unknown distribution."""

    ostype: str
    arch: str


def check_credentials(password: str, ssh_keys: str) -> None:
    """Raise ``ParameterError`` unless ``personalise`` accepts these. Both may be empty."""
    for name, check, value in (
        ("password", credentials.password_hash, password),
        ("ssh-public-keys", credentials.public_keys, ssh_keys),
    ):
        try:
            if value:
                check(value)
        except ValueError as error:
            raise ParameterError({name: str(error)}) from None


async def personalise(
    tree: Tree,
    log: Log,
    *,
    password: str = "",
    ssh_keys: str = "",
    ostype: str = "",
    is_new: bool = True,
    template: str = "",
) -> Found:
    """Give a new container root's password and keys, and its own machine id and SSH host keys.

    ``ostype`` is the user's choice, if any. A container that is not new keeps its ids. ``template`` names
    the file that was just unpacked. Raises ``GuestError``.
    """
    async with session.opened(tree) as jail:
        plan = Plan(files := await jail.look(identity.READ, (*identity.SEEN, *standard.SEEN), identity.HEADS))
        if ostype != _UNMANAGED and is_new:
            kinds = identity.host_key_types(files)
            host_keys = {kind: await asyncio.to_thread(_host_key, kind) for kind in kinds}
            identity.plan_unique(plan, secrets.token_hex(16), host_keys)
        if ostype != _UNMANAGED:
            if installs := bool(template) and standard.plan_new(plan, template):
                log.line(f"The container's first start will install {', '.join(standard.PACKAGES)}.")
            if password:
                identity.plan_password(plan, credentials.password_hash(password), int(time.time() // _DAY_S))
            if keys := credentials.public_keys(ssh_keys):
                identity.plan_keys(plan, keys, gets_server=installs)
        elif password or ssh_keys:
            plan.warnings.append("The password and the SSH keys are not set, because ostype is 'unmanaged'.")
        if failures := await jail.change(plan.changes):
            raise GuestError(failures[0])
    for warning in plan.warnings:
        log.warn(warning)
    return Found(ostype or identity.ostype(files), identity.architecture(files))


async def set_up(
    tree: Tree, config: ContainerConfig, log: Log, *, has_apparmor: bool = False, dns: Resolver | None = None
) -> bool:
    """Write a stopped container's names, time zone and network. Raises ``GuestError`` if it can't be read.

    A file that can't be written gives a warning, so that a container with a full volume still starts. Returns
    whether its next boot installs the ``standard`` packages. ``dns`` replaces the node's name servers.
    """
    if config.ostype == _UNMANAGED or any(m.read_only for m in config.mounts.values() if m.path == "/"):
        return False
    async with session.opened(tree) as jail:
        node, zone = await asyncio.to_thread(lambda: (dns or node_dns(), _zone(config.timezone)))
        seen = (*system.SEEN, *network.SEEN, _INIT, *([f"{system.ZONES}/{zone.name}"] if zone else ()))
        files = await jail.look((*system.READ, *network.READ), (*seen, standard.PENDING))
        plan = await asyncio.to_thread(plan_start, files, config, node, zone)
        if files.has(_INIT):
            system.plan_mounts(plan, config.vmid, are_restricted=has_apparmor and config.has_strict_profile)
        failures = await jail.change(plan.changes) if plan.changes else []
    if config.timezone and not zone:
        log.warn(f"The time zone is not set, because the node does not know '{config.timezone}'.")
    for warning in (*plan.warnings, *failures):
        log.warn(warning)
    return files.has(standard.PENDING) and bool(config.cards)


def plan_start(files: Files, config: ContainerConfig, node: Resolver, zone: system.Zone | None) -> Plan:
    """Returns the changes for a start. ``node`` has the node's name servers."""
    plan = Plan(files)
    resolver = Resolver(
        tuple(config.nameservers) or node.servers, tuple(config.search_domains) or node.domains
    )
    interfaces = {key: _interface(config, key) for key in config.cards}
    static = (each.address for card in interfaces.values() for each in card.families if each.is_static)
    if is_nixos := config.ostype == "nixos" or system.is_nixos(files):
        system.plan_nixos(plan, config.name)
    else:
        system.plan_names(plan, config.name, next(static, "").partition("/")[0], resolver)
        if zone:
            system.plan_zone(plan, zone)
    if files.has(_INIT) and not is_nixos:
        system.plan_init(plan, config.ttys)
    if files.has(_INIT):
        inner = [
            Interface(each.name, ()) if config.cards[key].host_managed else each
            for key, each in interfaces.items()
        ]
        network.plan_network(plan, inner, resolver, config.name.partition(".")[0], is_nixos=is_nixos)
    elif "entrypoint" in config.settings:
        for key, card in config.cards.items():
            if interfaces[key].families and not card.host_managed:
                plan.warnings.append(
                    f"{key}: the node does not set its address. Add host-managed=1 to the card."
                )
    return plan


def _interface(config: ContainerConfig, key: str) -> Interface:
    card = config.cards[key]
    families = (Family(4, card.ip, card.gw), Family(6, card.ip6, card.gw6))
    return Interface(card.name, tuple(each for each in families if each.address not in ("", "manual")))


def _zone(setting: str) -> system.Zone | None:
    """Returns the zone for the setting ``timezone``, if the node has it. Blocks on the disk."""
    if setting == "host":
        target = str(LOCALTIME.readlink()) if LOCALTIME.is_symlink() else ""
        setting = target.partition("zoneinfo/")[2] or "UTC"
    path = Path(system.ZONES, setting)
    if not setting or ".." in path.parts or not path.is_relative_to(system.ZONES) or not path.is_file():
        return None
    return system.Zone(setting, path.read_bytes().decode("latin-1"))


def _host_key(kind: str) -> tuple[str, str]:
    """Returns a new private key and its public key, in OpenSSH's formats."""
    from cryptography.hazmat.primitives import serialization as formats
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

    key: formats.SSHPrivateKeyTypes
    if kind == "rsa":
        key = rsa.generate_private_key(65_537, 3072)
    else:
        key = (
            ec.generate_private_key(ec.SECP256R1())
            if kind == "ecdsa"
            else ed25519.Ed25519PrivateKey.generate()
        )
    private = key.private_bytes(formats.Encoding.PEM, formats.PrivateFormat.OpenSSH, formats.NoEncryption())
    public = key.public_key().public_bytes(formats.Encoding.OpenSSH, formats.PublicFormat.OpenSSH)
    return private.decode(), public.decode()
