"""Keeps the realms of earlier releases and of Proxmox VE as they were: they checked no certificate."""

from __future__ import annotations

from kvorum.api.access.files.domains_cfg import FILE, GUARDS
from kvorum.core import property_string
from kvorum.core.sections import Section
from kvorum.store import Edit, openings
from kvorum.store.cluster_files import change_sections


def lacks_verify(realm: Section) -> bool:
    """Returns whether a realm uses TLS, and does not say whether it checks the server's certificate."""
    return _uses_tls(realm) and "verify" not in realm.options


def set_verify(edit: Edit, name: str, value: str) -> None:
    """Set a realm's ``verify``."""

    def change(realm: Section) -> Section:
        return realm.changed({"verify": value}) if realm.id == name else realm

    edit.update(FILE, change_sections(edit.text(FILE), change, GUARDS.parse))


def leave_unverified(edit: Edit, name: str) -> None:
    """Write out what a missing ``verify`` meant, and list the realm as open."""
    set_verify(edit, name, "0")
    openings.record(edit, REALM, name)


def _uses_tls(realm: Section) -> bool:
    is_secure = property_string.flag(realm.options.get("secure"), invalid=True)
    mode = realm.options.get("mode", "ldaps" if is_secure else "ldap")
    return realm.type in ("ldap", "ad") and mode.lower() != "ldap"


def _describe(edit: Edit, name: str) -> str | None:
    for realm in GUARDS.parse(edit.text(FILE)).sections:
        if realm.id == name and realm.options.get("verify") == "0":
            return f"realm {name} (verify 0)" if _uses_tls(realm) else ""
    return None


REALM = openings.Kind("realm", (FILE,), _describe, lambda edit, name: set_verify(edit, name, "1"))
