"""Generates the files of a cloud-init drive from the guest's settings. Pure and deterministic.

Two formats are supported. Both are described in cloud-init's manual:

- "NoCloud" has the files user-data, meta-data, network-config (version 1) and vendor-data.
- "Config drive" (version 2) has OpenStack's meta_data.json, and describes the network in the format of
  interfaces(5). cloudbase-init reads config drives too.

In the YAML files, text values are quoted as JSON strings, so a user's input can't change a file's structure.

The instance id is a hash of what ``generated`` returns. If a release returned other text for the same
settings, every guest would be set up again after the upgrade. So make changes in ``delivered``.
"""

from __future__ import annotations

import ipaddress
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace

from kvorum.core.resolver import Resolver
from kvorum.guests.vm.cloudinit.settings import Card, Cloud

Texts = Mapping[str, str]
"""The content of a cloud-init drive's files, by kind: ``user``, ``network``, ``meta`` and ``vendor``."""
PATHS = {
    "nocloud": {
        "user": "/user-data",
        "meta": "/meta-data",
        "network": "/network-config",
        "vendor": "/vendor-data",
    },
    "configdrive2": {
        "user": "/openstack/latest/user_data",
        "meta": "/openstack/latest/meta_data.json",
        "network": "/openstack/content/0000",
        "vendor": "/openstack/latest/vendor_data.json",
    },
}
"""The paths of the files, by the drive's format."""
_REFUSAL = re.compile(r"""(?:[\w-]+,)*command="echo 'Please login as the user (?:[^"\\]|\\.)*" +""")


def generated(cloud: Cloud) -> dict[str, str]:
    """Returns the generated ``user`` and ``network`` data. Ignores ``cicustom`` snippets."""
    network = _network_config(cloud) if cloud.kind == "nocloud" else _interfaces(cloud)
    return {"user": _user_data(cloud), "network": network}


def delivered(cloud: Cloud, node: Resolver) -> dict[str, str]:
    """Returns the ``user`` and ``network`` data for the drive. ``node`` has the default name servers.

    The node's domain stays out of the user data. It would rename the guest, and differently on each node.
    """
    complete = cloud.with_default(node)
    is_cloudbase = cloud.windows and cloud.kind == "configdrive2"
    network = _cloudbase_interfaces(complete) if is_cloudbase else generated(complete)["network"]
    if cloud.windows:
        return {"user": _user_data(cloud), "network": network}
    # cloud-init has deprecated a plain name for 'user', and sshd would refuse the keys of a disabled login.
    usable = replace(cloud, ssh_keys=tuple(map(_without_refusal, cloud.ssh_keys)))
    user = _user_data(usable).replace("\nuser: ", "\nuser:\n  name: ")
    return {"user": user + _resolv_conf(cloud, complete.nameservers), "network": network}


def _without_refusal(key: str) -> str:
    """Drop the options by which cloud-init has disabled a key for root on the machine that it comes from."""
    return key[match.end() :] if (match := _REFUSAL.match(key)) else key


def _resolv_conf(cloud: Cloud, servers: tuple[str, ...]) -> str:
    """Returns the name servers for Alpine, which ignores those in the network's data.

    Debian, Ubuntu and Red Hat's systems don't run this module.
    """
    if not (servers and cloud.is_static):
        return ""
    lists = (("nameservers", servers), ("searchdomains", cloud.search_domains))
    lines = (f"  {key}: [{', '.join(map(_text, words))}]\n" for key, words in lists if words)
    return "manage_resolv_conf: true\nresolv_conf:\n" + "".join(lines)


def meta_data(cloud: Cloud, instance_id: str, password: str = "") -> str:
    """Returns the meta-data. ``password`` is a Windows guest's password in plain text.

    cloudbase-init takes the user and the password from here, and not from the user data.
    """
    if cloud.kind == "nocloud":
        return f"instance-id: {_text(instance_id)}\n"
    meta: dict[str, object] = {
        "uuid": instance_id,
        "hostname": cloud.hostname,
        "public_keys": {
            f"SSHKEY{number}": _without_refusal(key) for number, key in enumerate(cloud.ssh_keys)
        },
        "network_config": {"content_path": "/content/0000"},
    }
    if cloud.windows and cloud.user:
        meta["meta"] = {"admin_username": cloud.user}
    if cloud.windows and password:
        meta["admin_pass"] = password
    return json.dumps(meta, indent=1) + "\n"


def files(cloud: Cloud, texts: Texts) -> tuple[str, dict[str, str]]:
    """Returns the drive's volume label, and a mapping from each file's path to its content."""
    label = "cidata" if cloud.kind == "nocloud" else "config-2"
    return label, {PATHS[cloud.kind][key]: text for key, text in texts.items()}


_BREAKS = {number: f"\\u{number:04x}" for number in (0x7F, 0x85, 0x2028, 0x2029, 0xFEFF)}
"""Escape sequences for the characters that are valid in a JSON string but cause trouble in YAML.

YAML either rejects these characters or treats them as line breaks.
"""


def _text(value: str) -> str:
    """Returns the string quoted as a YAML scalar."""
    return json.dumps(value, ensure_ascii=False).translate(_BREAKS)


def _user_data(cloud: Cloud) -> str:
    lines = [
        "#cloud-config",
        f"hostname: {_text(cloud.hostname.partition('.')[0])}",
        "manage_etc_hosts: true",
    ]
    domain = cloud.search_domains[0] if cloud.search_domains else ""
    if "." in cloud.hostname:
        lines.append(f"fqdn: {_text(cloud.hostname)}")
    elif domain:
        lines.append(f"fqdn: {_text(f'{cloud.hostname}.{domain}')}")
    if cloud.user:
        lines.append(f"user: {_text(cloud.user)}")
    if cloud.user == "root":
        lines.append("disable_root: false")
    if cloud.password_hash:
        lines.append(f"password: {_text(cloud.password_hash)}")
    if cloud.ssh_keys:
        lines += ["ssh_authorized_keys:", *(f"  - {_text(key)}" for key in cloud.ssh_keys)]
    lines += ["chpasswd:", "  expire: false"]
    if cloud.user != "root":
        lines += ["users:", "  - default"]
    lines.append(f"package_upgrade: {'true' if cloud.upgrade else 'false'}")
    return "\n".join(lines) + "\n"


def _network_config(cloud: Cloud) -> str:
    lines = [
        "version: 1",
        "config:" if cloud.cards or cloud.nameservers or cloud.search_domains else "config: []",
    ]
    for card in cloud.cards:
        lines += [
            "  - type: physical",
            f"    name: {_text(card.name)}",
            f"    mac_address: {_text(card.mac)}",
        ]
        lines += ["    subnets:", *(f"      {line}" for line in _subnets(card))]
    if cloud.nameservers or cloud.search_domains:
        lines.append("  - type: nameserver")
        for key, words in (("address", cloud.nameservers), ("search", cloud.search_domains)):
            if words:
                lines += [f"    {key}:", *(f"      - {_text(word)}" for word in words)]
    return "\n".join(lines) + "\n"


def _subnets(card: Card) -> Iterator[str]:
    addresses = card.addresses
    if addresses.ip == "dhcp":
        yield "- type: dhcp4"
    elif addresses.ip:
        yield from ("- type: static", f"  address: {_text(addresses.ip)}")
        if addresses.gateway:
            yield f"  gateway: {_text(addresses.gateway)}"
    if addresses.ip6 == "dhcp":
        yield "- type: dhcp6"
    elif addresses.ip6 == "auto":
        yield "- type: ipv6_slaac"
    elif addresses.ip6:
        yield from ("- type: static6", f"  address: {_text(addresses.ip6)}")
        if addresses.gateway6:
            yield f"  gateway: {_text(addresses.gateway6)}"


def _interfaces(cloud: Cloud) -> str:
    """Returns the network configuration in the format of Debian's interfaces(5)."""
    lines = ["auto lo", "iface lo inet loopback"]
    for index, card in enumerate(cloud.cards):
        lines += ["", f"auto {card.name}", *_stanzas(card)]
        if index == 0:
            lines += _dns_options(cloud)
    return "\n".join(lines) + "\n"


def _cloudbase_interfaces(cloud: Cloud) -> str:
    """Like ``_interfaces``, but in the form that cloudbase-init understands.

    It takes only one static stanza for each card, and name servers only from that stanza. A second address
    must be in ``post-up`` lines. Windows uses DHCP for everything else.
    """
    lines = ["auto lo", "iface lo inet loopback"]
    for card in cloud.cards:
        addresses = card.addresses
        ip, ip6 = (address if "/" in address else "" for address in (addresses.ip, addresses.ip6))
        if not (ip or ip6):
            continue
        first = replace(card, addresses=replace(addresses, ip=ip, ip6="" if ip else ip6))
        lines += ["", f"auto {card.name}", *_stanzas(first), *_dns_options(cloud)]
        if ip and ip6:
            lines.append(f"        post-up ip -6 addr add {ip6} dev {card.name}")
            if addresses.gateway6:
                lines.append(
                    f"        post-up ip -6 route add default via {addresses.gateway6} dev {card.name}"
                )
    return "\n".join(lines) + "\n"


def _dns_options(cloud: Cloud) -> Iterator[str]:
    for option, words in (("dns-nameservers", cloud.nameservers), ("dns-search", cloud.search_domains)):
        if words:
            yield f"        {option} {' '.join(words)}"


def _stanzas(card: Card) -> Iterator[str]:
    addresses = card.addresses
    families = (("inet", addresses.ip, addresses.gateway), ("inet6", addresses.ip6, addresses.gateway6))
    for family, address, gateway in families:
        if address in ("dhcp", "auto"):
            yield f"iface {card.name} {family} {address}"
        elif address:
            interface = ipaddress.ip_interface(address)
            yield f"iface {card.name} {family} static"
            yield f"        address {interface.ip}"
            yield f"        netmask {interface.netmask if family == 'inet' else interface.network.prefixlen}"
            if gateway:
                yield f"        gateway {gateway}"
