"""Defines the parameters of the API methods for guests: the guest's node and id, and its settings."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Annotated, Any, ClassVar

from pydantic import (
    AfterValidator,
    BeforeValidator,
    Field,
    WithJsonSchema,
    create_model,
    model_validator,
)

from kvorum.api.declaration import Boolean, NodeName, Parameters, RootBoolean, Vmid
from kvorum.api.declaration.formats import split_each
from kvorum.core.error_codes import value_cause
from kvorum.core.errors import ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config.changes import check_total
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.model.config.schema import Schema, refuse_empty_parts
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.vm_config.meanings import meaning
from kvorum.guests.model.vm_config.options import SCHEMA
from kvorum.store import Store

VmidList = Annotated[tuple[Vmid, ...], Field(fail_fast=True), BeforeValidator(split_each)]
"""A parameter that lists guest ids. Clients can separate the ids by commas, or repeat the parameter."""


def _short_unit(size: str) -> str:
    """Normalize the unit of a size. For example, ``4 GB``, ``4GiB`` and ``4g`` all become ``4G``."""
    match = re.fullmatch(r"([+\d.]+)\s*([KMGT]?)(?:i?B)?", size, flags=re.IGNORECASE)
    return match[1] + match[2].upper() if match else size


NewSize = Annotated[
    str,
    Field(
        pattern=r"^\+?\d+(\.\d+)?[KMGT]?$",
        description="The new size, such as 32G, or the amount to add, such as +10G.",
    ),
    BeforeValidator(_short_unit),
]


def _text(value: object) -> object:
    if isinstance(value, bool):
        return str(int(value))
    return str(value) if isinstance(value, int | float) else value


Setting = Annotated[str | None, BeforeValidator(_text)]


def refused(reason: str) -> AfterValidator:
    """Returns a validator that refuses an unsupported parameter with the message ``reason``.

    Empty and false values pass, so that clients can still send the parameter's default.
    """

    def check(value: object) -> object:
        if value:
            raise ValueError(reason)
        return value

    return AfterValidator(check)


LONGEST_SETTING = 8192
_MAX_LENGTHS = {"sshkeys": 65_536, "tags": 2048}


SkipLock = Annotated[RootBoolean, Field(description="Proceed even if the VM is locked. Only for root.")]


class GuestPath(Parameters):
    """The path parameters that identify a guest: its node and its id."""

    node: NodeName = Field(description="The node that the VM is on.")
    vmid: Vmid = Field(description="The VM's id.")


class VmPath(GuestPath):
    """The path parameters of a method that only VMs have."""

    def check_objects(self, store: Store) -> None:
        Registry(store).check_type(self.vmid, GuestType.VM)


class ContainerPath(GuestPath):
    """The path parameters of a method that only containers have."""

    node: NodeName = Field(description="The node that the container is on.")
    vmid: Vmid = Field(description="The container's id.")

    def check_objects(self, store: Store) -> None:
        Registry(store).check_type(self.vmid, GuestType.CONTAINER)


class WithSettings(Parameters):
    """The base class for parameters that include a guest's settings."""

    unused_refusal: ClassVar[str] = (
        "is set by the node; run 'qm disk rescan' to find volumes of the VM that are not attached"
    )

    @model_validator(mode="before")
    @classmethod
    def _no_unused(cls, values: dict[str, object]) -> dict[str, object]:
        """Raise ``ParameterError`` if the request sets ``unused0``, ``unused1``, and so on.

        The API documents these settings, but only Kvorum itself may set them.
        """
        if unused_keys := sorted(name for name in values if re.fullmatch(r"unused\d+", name)):
            raise ParameterError(dict.fromkeys(unused_keys, cls.unused_refusal))
        return values


class SettingsChange(WithSettings):
    """The parameters that accompany new settings for an existing guest."""

    delete: str | None = Field(
        None, description="The names of the settings to remove, separated by commas, such as net1,tags."
    )
    revert: str | None = Field(
        None,
        description="The names of the settings whose pending changes are discarded, separated by commas.",
    )
    reverts_failed: Boolean = Field(
        False,
        alias="kvorum-revert-failed",
        description="Take back each change that the running guest refuses. By default, it stays pending.",
    )
    digest: str | None = Field(
        None, description="Refuse the change if the configuration no longer has this SHA-1 digest."
    )


def own_names(base: type[Parameters]) -> frozenset[str]:
    """Returns the names of the parameters that ``base`` has before ``with_settings`` adds the settings."""
    return frozenset(field.alias or name for name, field in base.model_fields.items())


def with_settings[P: Parameters](
    base: type[P], schema: Schema = SCHEMA, meaning: Callable[[str], str] = meaning
) -> type[P]:
    """Add a parameter for every setting (``cores``, ``scsi0``, ``net0``, …) to the parameters of ``base``."""
    fields: dict[str, Any] = {}
    for key in schema.names():
        field = re.sub(r"[-.]", "_", key)
        if field not in base.model_fields:
            alias = key if key != field else None
            setting = schema.option(key)
            description = (
                meaning(key) if setting.type == "boolean" else f"{meaning(key)} Allowed: {setting.allowed}."
            )
            annotation = Annotated[
                Setting, WithJsonSchema({"type": setting.type, "description": description})
            ]
            fields[field] = (annotation, Field(default=None, alias=alias))
    return create_model(
        base.__name__, __base__=base, __module__=base.__module__, __doc__=base.__doc__, **fields
    )


def settings_of(
    parameters: Parameters, non_settings: frozenset[str], schema: Schema = SCHEMA
) -> dict[str, str]:
    """Returns the given settings, checked and normalized. Leaves out those without a value.

    ``non_settings`` names the parameters that are not settings. Raises ``ParameterError`` with a message for
    each invalid setting.
    """
    return {key: value for key, value in _checked_settings(parameters, non_settings, schema).items() if value}


def emptied(parameters: Parameters, non_settings: frozenset[str], schema: Schema = SCHEMA) -> frozenset[str]:
    """Returns the keys of the settings that are empty in the request. An empty value deletes a setting.

    Raises ``ParameterError`` if a drive has an empty value, because drives must be removed with the parameter
    ``delete``.
    """
    keys = frozenset(
        key for key, value in _checked_settings(parameters, non_settings, schema).items() if not value
    )
    if drives := sorted(key for key in keys if is_disk_key(key) or key == "cdrom"):
        raise ParameterError(
            {key: f"the value is empty; to remove the drive, use delete={key}" for key in drives}
        )
    return keys


def _checked_settings(parameters: Parameters, non_settings: frozenset[str], schema: Schema) -> dict[str, str]:
    values = parameters.model_dump(exclude_none=True, by_alias=True)
    check_total({key: str(value) for key, value in values.items() if key not in non_settings}, {})
    result, errors, causes = {}, {}, {}
    for key, value in values.items():
        try:
            if key not in non_settings:
                _check_length(key, str(value))
                refuse_empty_parts(key, str(value))
                result[key] = schema.normalize(key, str(value))
        except ValueError as error:
            errors[key] = str(error).removeprefix(f"key '{key}': ")
            causes[key] = value_cause(error, errors[key])
    if errors:
        raise ParameterError(errors, causes=causes)
    return result


def _check_length(key: str, value: str) -> None:
    """Raise ``ValueError`` if a value is too long.

    The length is limited because every node stores the configuration, and some values are also sent in
    messages between nodes.
    """
    if len(value) > (limit := _MAX_LENGTHS.get(key, LONGEST_SETTING)):
        raise ValueError(f"the value has {len(value)} characters; at most {limit} are allowed")


def words(text: str | None) -> list[str]:
    """Split a list at commas, semicolons and spaces."""
    return [word for word in re.split(r"[,;\s]+", text or "") if word]


def storage_map(text: str | None) -> Mapping[str, str]:
    """Parse ``targetstorage`` into a map from source storages to target storages.

    ``a:b,c:d`` maps ``a`` to ``b`` and ``c`` to ``d``. A storage name without a colon is the default target,
    and is returned under the key ``*``. The value ``1`` means that each volume keeps its storage, and gives
    an empty map. Raises ``ParameterError``.
    """
    result: dict[str, str] = {}
    for word in words(text):
        source, colon, target = word.partition(":")
        if word == "1":
            continue
        if colon and (not source or not target):
            raise ParameterError({"targetstorage": f"'{word}' is not a pair; write SOURCE:TARGET"})
        result[source if colon else "*"] = target if colon else word
    return result
