"""Converts an LDAP or Active Directory realm's entry in domains.cfg into settings for the LDAP client."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from kvorum.api.access.files.domains_cfg import RealmEntry
from kvorum.api.declaration import split_list
from kvorum.core import property_string
from kvorum.core.errors import KvorumError

USER_CLASSES = "inetorgperson,posixaccount,person,user"
GROUP_CLASSES = "groupOfNames,group,univentionGroup,ipausergroup"
CERTIFICATES = "/etc/ssl/certs"
SYNCED_PROPERTIES = ("comment", "email", "firstname", "keys", "lastname")
"""The properties of a user that can come from the directory."""
CHOICES = {
    "mode": ("ldap", "ldaps", "ldap+starttls"),
    "sslversion": ("tlsv1", "tlsv1_1", "tlsv1_2", "tlsv1_3"),
}
"""The valid values of the options that choose the encryption. Case does not matter."""


@dataclass(frozen=True, slots=True)
class Directory:
    """The settings for connecting to a directory, and for finding its users and groups."""

    urls: tuple[str, ...]
    """The URLs of the servers, in the order in which they are tried."""
    domain: str = ""
    """The Active Directory domain, or "" for plain LDAP.

    Passwords are checked by binding as ``name@domain``.
    """
    base: str = ""
    bind_dn: str = ""
    password: str = field(default="", repr=False)
    start_tls: bool = False
    verify: bool = True
    certificates: str = CERTIFICATES
    client_certificate: str = ""
    client_key: str = ""
    minimum_tls: str = ""
    """The oldest permitted TLS version, such as ``tlsv1_2``."""
    user_attribute: str = "uid"
    user_filter: str = ""
    group_base: str = ""
    group_attribute: str = "cn"
    group_filter: str = ""
    properties: Mapping[str, str] = field(default_factory=dict)
    """The LDAP attribute for each user property, such as ``{"email": "mail"}``."""

    @classmethod
    def of(cls, entry: RealmEntry, password: str = "") -> Directory:
        """Build the settings from a realm's entry. Raises ``KvorumError`` if a required option is missing."""
        options = entry.options
        is_ad = entry.type == "ad"
        for name in ("server1", "domain") if is_ad else ("server1", "base_dn", "user_attr"):
            if not options.get(name):
                raise KvorumError(f"the realm has no '{name}'; set it with 'pveum realm modify'")
        for name, choices in CHOICES.items():  # a mistyped mode must not send passwords in the clear
            if options.get(name, choices[0]).lower() not in choices:
                raise KvorumError(f"the realm's '{name}' is '{options[name]}'; use {', '.join(choices)}")
        mode = options.get("mode", "").lower() or ("ldaps" if _is_enabled(options, "secure") else "ldap")
        scheme, port = ("ldaps", 636) if mode == "ldaps" else ("ldap", 389)
        hosts = [host for name in ("server1", "server2") if (host := options.get(name))]
        urls = [f"{scheme}://{_host(host)}:{options.get('port', port)}" for host in hosts]
        return cls(
            urls=tuple(urls),
            domain=options.get("domain", "") if is_ad else "",
            base=options.get("base_dn", ""),
            bind_dn=options.get("bind_dn", ""),
            password=password,
            start_tls=mode == "ldap+starttls",
            verify=property_string.flag(options.get("verify"), True, invalid=True),
            certificates=options.get("capath", CERTIFICATES),
            client_certificate=options.get("cert", ""),
            client_key=options.get("certkey", ""),
            minimum_tls=options.get("sslversion", "").lower(),
            user_attribute=options.get("user_attr") or ("sAMAccountName" if is_ad else "uid"),
            user_filter=_filter(options.get("user_classes", USER_CLASSES), options.get("filter", "")),
            group_base=options.get("group_dn", ""),
            group_attribute=options.get("group_name_attr", "cn"),
            group_filter=_filter(
                options.get("group_classes", GROUP_CLASSES), options.get("group_filter", "")
            ),
            properties=properties(options.get("sync_attributes", "")),
        )


def properties(text: str) -> dict[str, str]:
    """Parse the option ``sync_attributes``, such as ``email=mail,firstname=givenName``.

    Raises ``KvorumError`` if the text is invalid or names a property that can't be synced.
    """
    try:
        attributes = {key.strip(): value.strip() for key, value in property_string.parse(text).items()}
    except ValueError as error:
        raise KvorumError(f"sync_attributes: {error}") from None
    for name in attributes.keys() - set(SYNCED_PROPERTIES):
        raise KvorumError(f"sync_attributes: '{name}' can't be synced, only {', '.join(SYNCED_PROPERTIES)}")
    return attributes


def _is_enabled(options: Mapping[str, str], name: str) -> bool:
    return property_string.flag(options.get(name), invalid=True)  # an unreadable value must not turn TLS off


def _host(text: str) -> str:
    return f"[{text}]" if ":" in text and not text.startswith("[") else text


def _filter(classes: str, extra_filter: str) -> str:
    """Returns an LDAP filter (RFC 4515) for entries that have one of the object ``classes``.

    ``extra_filter`` is an optional second filter that the entries must match too.
    """
    any_class = "".join(f"(objectClass={name})" for name in split_list(classes))
    extra = extra_filter if not extra_filter or extra_filter.startswith("(") else f"({extra_filter})"
    return f"(&(|{any_class}){extra})"
