"""Parses and edits the configuration of notifications. Does no I/O.

A *target* is a destination, such as a mail server. A *matcher* chooses which notifications go to which
targets.

    configuration = Configuration.parse(text, private_text)
    configuration.targets["relay"].get("server")

The settings are in notifications.cfg. The targets' secrets are in priv/notifications.cfg, under the same
section names. An edit touches only the lines of the changed options. The target ``mail-to-root`` and the
matcher ``default-matcher`` are built in, so they exist without a section.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from kvorum.core.entry_checks import DISABLE, Guard, Guards
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.core.sections import Section, SectionFile, Settings

FILE = "notifications.cfg"
PRIVATE_FILE = "priv/notifications.cfg"

MATCHER = "matcher"
MAX_NAME = 64
SECRETS: Mapping[str, str] = {"smtp": "password", "gotify": "token", "webhook": "secret"}
"""Maps a type of target to the name of its secret option. Secrets are stored in priv/notifications.cfg."""
TARGETS = ("sendmail", *SECRETS)
LISTS = frozenset(
    {"header", "mailto", "mailto-user", "match-calendar", "match-field", "match-severity", "secret", "target"}
)
"""The keys that may be repeated."""
GUARDS = Guards({**dict.fromkeys(TARGETS, (DISABLE,)), MATCHER: (DISABLE, Guard("invert-match"))})

Origin = Literal["user-created", "builtin", "modified-builtin"]


@dataclass(frozen=True, slots=True)
class Entry:
    """A target or a matcher."""

    section: Section
    private: Section | None = None
    origin: Origin = "user-created"

    @property
    def name(self) -> str:
        return self.section.id

    @property
    def type(self) -> str:
        return self.section.type

    @property
    def disabled(self) -> bool:
        return self.flag("disable")

    def get(self, key: str, default: str = "") -> str:
        """Returns the value of an option."""
        return self.section.options.get(key, default)

    def flag(self, key: str) -> bool:
        """Returns whether an option is on. An unreadable value is off, so that it disables nothing."""
        return self.section.flag(key, invalid=False)

    def all(self, key: str) -> tuple[str, ...]:
        """Returns the values of an option that may be repeated."""
        return self.section.values(key)

    def secrets(self) -> tuple[str, ...]:
        """Returns the target's secret values: an SMTP password, a Gotify token, or a webhook's secrets."""
        return self.private.values(SECRETS.get(self.type, "")) if self.private is not None else ()


def _values(section: Section) -> dict[str, tuple[str, ...]]:
    """Maps each option of a section to all its values. A repeated option has several."""
    values: dict[str, list[str]] = {key: [] for key in section.options}
    for _, key, value in section.entries():
        if value and key in values:
            values[key].append(value)
    return {key: tuple(texts) for key, texts in values.items()}


def _problems_to(target: str) -> str:
    return f"problems-to-{target}"[:MAX_NAME]


def _built_in(type: str, id: str, options: Settings) -> Entry:
    return Entry(SectionFile().with_section(type, id, options).sections[0], origin="builtin")


BUILT_IN: Mapping[str, Entry] = {
    "mail-to-root": _built_in(
        "sendmail",
        "mail-to-root",
        {"mailto-user": "root@pam", "comment": "Send mails to root@pam's email address"},
    ),
    "default-matcher": _built_in(
        MATCHER,
        "default-matcher",
        {"mode": "all", "target": "mail-to-root", "comment": "Route all notifications to mail-to-root"},
    ),
}


@dataclass(frozen=True, slots=True)
class Configuration:
    """The content of notifications.cfg and priv/notifications.cfg.

    Immutable: an edit returns a new object.
    """

    file: SectionFile
    private: SectionFile

    @classmethod
    def parse(cls, text: str, private: str = "") -> Configuration:
        """Parse notifications.cfg and the file with the secrets. Unreadable sections are ignored.

        This never fails.
        """
        return cls(GUARDS.parse(text), SectionFile.parse(private))

    @property
    def targets(self) -> dict[str, Entry]:
        """The targets by name."""
        return {name: entry for name, entry in self._entries().items() if entry.type in TARGETS}

    @property
    def matchers(self) -> dict[str, Entry]:
        """The matchers by name."""
        return {name: entry for name, entry in self._entries().items() if entry.type == MATCHER}

    def created(self, type: str, name: str, settings: Settings, secrets: Sequence[str] = ()) -> Configuration:
        """Returns a copy with one more entry. Raises ``ParameterError`` if the name is taken."""
        if name in self._entries():
            raise ParameterError({"name": f"'{name}' already exists; choose another name"}).because(
                ErrorCode.NAME_TAKEN, name=name
            )
        changed = replace(self, file=self.file.with_section(type, name, settings))
        return changed._with_secrets(type, name, secrets)  # drops those of an earlier target, too

    def changed(
        self,
        entry: Entry,
        settings: Settings,
        delete: Collection[str] = (),
        secrets: Sequence[str] | None = None,
    ) -> Configuration:
        """Returns a copy in which ``entry`` has the new ``settings`` and lacks the options in ``delete``.

        If ``secrets`` is given, it replaces the entry's secrets.
        """
        if not self._has_section(entry):
            options = _values(entry.section.changed(settings, delete))
            changed = replace(self, file=self.file.with_section(entry.type, entry.name, options))
        else:
            section = GUARDS.changed(entry.section, settings, delete)
            changed = replace(self, file=self.file.replaced(entry.section, section))
        return changed if secrets is None else changed._with_secrets(entry.type, entry.name, secrets)

    def without(self, entry: Entry) -> Configuration:
        """Returns a copy from which ``entry`` and its secrets are removed.

        A built-in entry is not removed, but reset to its defaults.
        """
        file = self.file
        if self._has_section(entry):
            file = file.without(entry.section)
        private = self.private if entry.private is None else self.private.without(entry.private)
        return Configuration(file, private)

    def with_problems_to(self, target: str) -> Configuration:
        """Returns a copy with the matcher that sends all warnings and errors to a target."""
        if self.problems_matcher(target) is not None:
            return self
        return self.created(
            MATCHER, _problems_to(target), {"match-severity": "warning,error", "target": target}
        )

    def problems_matcher(self, target: str) -> Entry | None:
        """Returns the matcher of ``with_problems_to``, as long as it serves only that target."""
        matcher = self.matchers.get(_problems_to(target))
        return matcher if matcher is not None and matcher.all("target") == (target,) else None

    def _entries(self) -> dict[str, Entry]:
        private = {(section.type, section.id): section for section in reversed(self.private.sections)}
        entries: dict[str, Entry] = {}
        for section in self.file.sections:
            if not section.id or section.id in entries or section.type not in (MATCHER, *TARGETS):
                continue
            origin: Origin = "user-created"
            if (built_in := BUILT_IN.get(section.id)) is not None and built_in.type == section.type:
                is_unchanged = _values(built_in.section) == _values(section)
                origin = "builtin" if is_unchanged else "modified-builtin"
            entries[section.id] = Entry(section, private.get((section.type, section.id)), origin)
        return {**{name: entry for name, entry in BUILT_IN.items() if name not in entries}, **entries}

    def _has_section(self, entry: Entry) -> bool:
        """Returns whether the file has a section for the entry. Built-in entries need none."""
        return any((section.type, section.id) == (entry.type, entry.name) for section in self.file.sections)

    def _with_secrets(self, type: str, name: str, secrets: Sequence[str]) -> Configuration:
        file = self.private
        old = next((section for section in file.sections if (section.type, section.id) == (type, name)), None)
        if old is not None and not secrets:
            file = file.without(old)
        elif old is not None:
            file = file.replaced(old, old.changed({SECRETS[type]: secrets}))
        elif secrets:
            file = file.with_section(type, name, {SECRETS[type]: secrets})
        return replace(self, private=file)
