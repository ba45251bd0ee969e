"""Describes the kinds of storage from their declarations, for the help, the API and the page's dialog."""

from __future__ import annotations

from typing import Literal, TypedDict

from kvorum.storage.kind import StorageKind
from kvorum.storage.kinds.registry import KINDS
from kvorum.storage.model import Secret, Setting


class ScanDescription(TypedDict):
    """The method /nodes/NODE/scan/METHOD, whose rows have a setting's possible values in ``field``."""

    method: str
    field: str
    parameters: dict[str, str]
    """Maps each parameter of the method to the setting that gives its value."""


class Condition(TypedDict):
    """The value of the setting ``key`` must start with one of the prefixes."""

    key: str
    prefixes: list[str]


class SettingDescription(TypedDict):
    """A setting or a secret of a kind of storage."""

    key: str
    type: Literal["string", "boolean", "integer", "secret", "secret-text", "key"]
    label: str
    description: str
    required: bool
    fixed: bool
    advanced: bool
    choices: list[str]
    example: str
    default: str
    suggested: str
    needs: list[str]
    only_if: Condition | None
    scan: ScanDescription | None


class CapabilitiesDescription(TypedDict):
    """What a typical storage of a kind can do. Each list has formats of disks."""

    shared: bool
    files: bool
    formats: list[str]
    snapshots: list[str]
    clones: list[str]


class KindDescription(TypedDict):
    """A kind of storage."""

    type: str
    title: str
    place: str
    """Says where a storage's data is. ``{KEY}`` stands for the value of a setting."""
    content: list[str]
    default_content: list[str]
    encrypted: bool
    capabilities: CapabilitiesDescription
    settings: list[SettingDescription]


def describe(kind: type[StorageKind]) -> KindDescription:
    """Returns the description of a kind."""
    can = kind.typical_capabilities()
    identifying = [each for each in kind.settings if each.required] or [e for e in kind.settings if e.fixed]
    return KindDescription(
        type=kind.type,
        title=kind.title or kind.type,
        place=kind.place or "/".join(f"{{{each.key}}}" for each in identifying),
        content=list(kind.supported_content),
        default_content=kind.default_content.split(","),
        encrypted=kind.encrypted,
        capabilities=CapabilitiesDescription(
            shared=can.shared, files=can.files, formats=list(can.formats), snapshots=sorted(can.snapshots),
            clones=sorted(can.clones),
        ),
        settings=_settings(kind),
    )  # fmt: skip


def option_groups() -> dict[str, dict[str, str]]:
    """Returns a heading for each kind, with the description of each of its settings."""
    return {
        f"Settings of the type {name}": {each["key"]: _help(each) for each in _settings(kind)}
        for name, kind in sorted(KINDS.items())
    }


def _settings(kind: type[StorageKind]) -> list[SettingDescription]:
    """Returns the settings that are described. A secret follows the settings that it needs."""
    rows = [_setting(each) for each in kind.settings if each.description or each.required]
    for secret in kind.secrets:
        after = max((i for i, row in enumerate(rows) if row["key"] in secret.needs), default=len(rows))
        rows.insert(after + 1, _secret(secret, required=kind.encrypted and secret.key == "password"))
    return sorted(rows, key=lambda row: row["advanced"])


def _setting(setting: Setting) -> SettingDescription:
    scan, only_if = setting.scan, setting.only_if
    text_type: Literal["key", "string"] = "key" if setting.is_key else "string"
    return SettingDescription(
        key=setting.key,
        type="boolean" if setting.type is bool else "integer" if setting.type is int else text_type,
        label=setting.label or setting.key,
        description=setting.description,
        required=setting.required,
        fixed=setting.fixed,
        advanced=setting.advanced,
        choices=list(setting.choices),
        example=setting.example,
        default=setting.default,
        suggested=setting.suggested,
        needs=[],
        only_if=Condition(key=only_if.key, prefixes=list(only_if.prefixes)) if only_if else None,
        scan=ScanDescription(method=scan.method, field=scan.field, parameters=dict(scan.parameters))
        if scan
        else None,
    )


def _secret(secret: Secret, *, required: bool) -> SettingDescription:
    row = _setting(Setting(secret.key, description=secret.description, label=secret.label, required=required))
    row["type"], row["needs"] = "secret-text" if secret.multiline else "secret", list(secret.needs)
    return row


def _help(setting: SettingDescription) -> str:
    sentences = (
        setting["description"],
        setting["type"] == "boolean" and "1 or 0.",
        setting["choices"] and f"One of: {', '.join(setting['choices'])}.",
        setting["default"] and f"Default: {setting['default']}.",
        setting["example"] and f"Example: {setting['example']}.",
        setting["scan"] and f"'pvesm scan {setting['scan']['method']}' lists the values.",
        setting["required"] and "Required.",
        setting["fixed"] and "It can't be changed later.",
    )
    return " ".join(text for text in sentences if isinstance(text, str) and text)
