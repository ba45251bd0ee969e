"""Parses and renders domains.cfg, which defines the realms.

Each realm is a section with the header ``type: name``, followed by indented ``key value`` lines. The realms
``pam`` and ``pve`` always exist. An edit rewrites only the lines that it affects, and preserves lines that
the parser does not understand.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from kvorum.core import property_string
from kvorum.core.entry_checks import Guard, Guards
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.plain_text import stripped
from kvorum.core.sections import Section, SectionFile

FILE = "domains.cfg"

BUILT_IN: Mapping[str, str] = {
    "pam": "Linux PAM standard authentication",
    "pve": "Kvorum authentication server",
}
"""The realms that always exist, with their default comments. Each one's name is also its type."""

FLAGS = frozenset({
    "autocreate", "case-sensitive", "check-connection", "default", "groups-autocreate", "groups-overwrite",
    "query-userinfo", "secure", "verify",
})  # fmt: skip
"""The options that are booleans."""

_FACTOR = Guard("tfa", ".+")
_ENCRYPTION = (
    Guard("mode", r"ldaps|ldap\+starttls"),
    Guard("secure"),
    Guard("verify"),
    Guard("capath", "/.*"),
    Guard("sslversion", "tlsv1_[23]"),
)
GUARDS = Guards(
    dict.fromkeys(("pam", "pve", "openid"), (_FACTOR,))
    | dict.fromkeys(("ldap", "ad"), (_FACTOR, *_ENCRYPTION))
)

_NAME = re.compile(r"[A-Za-z][A-Za-z0-9.\-_]+")


@dataclass(frozen=True, slots=True)
class RealmEntry:
    """One realm in the file."""

    type: str
    options: Mapping[str, str] = field(default_factory=dict)

    @property
    def comment(self) -> str:
        """The text for the login dialog."""
        return self.options.get("comment", "")

    @property
    def default(self) -> bool:
        """Whether the login dialog selects this realm first."""
        return self.flag("default")

    def flag(self, name: str, default: bool = False) -> bool:
        """Returns the value of a boolean option.

        An option without a value counts as true. If the option is missing or invalid, the result is
        ``default``.
        """
        text = self.options.get(name)
        return text == "" or property_string.flag(text, default, invalid=default)

    def api_options(self) -> dict[str, object]:
        """Returns the options as the API shows them, with the port as a number and the flags as booleans."""
        options: dict[str, object] = dict(self.options)
        options |= {name: self.flag(name) for name in FLAGS if name in options}
        return options | ({"port": int(port)} if (port := self.options.get("port", "")).isdecimal() else {})


@dataclass(frozen=True, slots=True)
class RealmConfig:
    """The whole content of domains.cfg. It is immutable."""

    realms: Mapping[str, RealmEntry]
    file: SectionFile = field(default=SectionFile(), compare=False, repr=False)
    """The sections as they were read, kept so that ``render`` can preserve unchanged lines."""

    @classmethod
    def parse(cls, text: str) -> RealmConfig:
        """Parse the text of the file. This never fails."""
        file = GUARDS.parse(text)
        realms = {
            id: RealmEntry(section.type, section.options) for id, section in _effective_sections(file).items()
        }
        return cls({**realms, **{name: RealmEntry(name) for name in BUILT_IN if name not in realms}}, file)

    @property
    def unparsed(self) -> tuple[str, ...]:
        """The lines that don't describe a realm."""
        effective = {section.line for section in _effective_sections(self.file).values()}
        ignored = [
            line for section in self.file.sections if section.line not in effective for line in section.body
        ]
        return tuple(line.rstrip("\r\n") for line in (*self.file.top, *ignored) if stripped(line))

    def render(self) -> str:
        """Returns the text of the file."""
        file, sections = self.file, _effective_sections(self.file)
        for name, section in sections.items():
            options = self.realms[name].options if name in self.realms else None
            if options is None:
                file = file.without(section)
            elif options != section.options:
                settings = {key: value for key, value in options.items() if section.options.get(key) != value}
                file = file.replaced(
                    section, GUARDS.changed(section, settings, section.options.keys() - options.keys())
                )
        for name, realm in self.realms.items():
            if name not in sections and (name not in BUILT_IN or realm.options):
                file = file.with_section(realm.type, name, realm.options)
        return file.render()

    def get(self, name: str) -> RealmEntry:
        """Returns a realm. Raises ``KvorumError`` if it does not exist."""
        if name not in self.realms:
            raise KvorumError(f"domain '{name}' does not exist")
        return self.realms[name]

    def add(self, name: str, entry: RealmEntry) -> RealmConfig:
        """Add a realm. If it is marked as the default, the previous default realm loses that flag."""
        added = replace(self, realms={**self.realms, name: replace(entry, options={})})
        return added.update(name, entry.options)

    def update(self, name: str, changes: Mapping[str, str], delete: tuple[str, ...] = ()) -> RealmConfig:
        """Set or delete options of one realm. Setting ``default`` clears that option in all other realms."""
        entry = self.get(name)
        options = {key: value for key, value in entry.options.items() if key not in delete} | dict(changes)
        realms = dict(self.realms)
        if changes.get("default") == "1":
            realms = {n: _without_default(realm) for n, realm in realms.items()}
        realms[name] = replace(entry, options=options)
        return replace(self, realms=realms)

    def remove(self, name: str) -> RealmConfig:
        """Remove a realm.

        Raises ``Conflict`` if the realm is built in, and ``KvorumError`` if it does not exist.
        """
        self.get(name)
        if name in BUILT_IN:
            raise Conflict(f"realm '{name}' is built in and can't be removed")
        return replace(self, realms={n: realm for n, realm in self.realms.items() if n != name})


def _without_default(realm: RealmEntry) -> RealmEntry:
    return replace(realm, options={key: value for key, value in realm.options.items() if key != "default"})


def takes_effect(section: Section) -> bool:
    """Returns whether a section's name is valid, and is not that of a built-in realm of another type."""
    return bool(_NAME.fullmatch(section.id)) and BUILT_IN.keys().isdisjoint({section.id} - {section.type})


def _effective_sections(file: SectionFile) -> dict[str, Section]:
    """Returns the sections that take effect, by realm name.

    If a name occurs twice, the first section wins. A section with an invalid name is ignored. So is a section
    that tries to change the type of a built-in realm, such as ``ldap: pam``.
    """
    sections: dict[str, Section] = {}
    for section in file.sections:
        if takes_effect(section):
            sections.setdefault(section.id, section)
    return sections
