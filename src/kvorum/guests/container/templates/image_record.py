"""Records which settings a container has got from its OCI image, and replaces them with another image's.

The image's entry point and variables apply wherever the configuration has none, so a client sees only what it
has set. A privileged container's variables are the exception: programs of the node get them too, so they stay
in the configuration, where only root sets them.

The record is a file in the root volume. So it follows that volume into backups, clones, snapshots and
replicas, also through nodes that know nothing of it. Like the image, the record is untrusted. Does no I/O.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping

import msgspec

from kvorum.core import lenient
from kvorum.core.guest_errors import GuestError
from kvorum.core.plain_text import visible
from kvorum.guests.container.templates import oci
from kvorum.guests.model.container_config import ContainerConfig, RawLine, environment
from kvorum.guests.model.container_config.model import INIT_SYSTEMS
from kvorum.guests.model.container_config.program_lines import CWD, KEYS

PATH = "/.kvorum-image"
_SETTINGS = ("arch", "entrypoint")
_VARIABLE = "env "
_MAX_PORTS = 128


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """What an image has given to a container. It is stored, so fields may only be added."""

    digest: str = ""
    """The digest of the image's configuration, which covers its layers. It is empty in an assumed record."""
    values: dict[str, str]
    """The result of ``values_of`` for a container without settings of its own."""
    volumes: tuple[str, ...] = ()
    """The folders in which the image's program keeps its data."""
    name: str = ""
    """The name of the image's file."""
    expendable: tuple[str, ...] = ()
    """The fingerprints of folders on this and earlier root volumes that are an image's, or were copied."""
    reference: str = ""
    """The image's name in its registry, if the container was made from that name."""
    ports: tuple[str, ...] = ()
    """The ports that the image declares, such as 80/tcp."""
    program: str | None = None
    """The image's ``Entrypoint`` without its ``Cmd``. ``None`` if the record lacks it."""
    is_implied: bool = False
    """Whether the configuration lacks the image's entry point and variables, so that all are the user's."""
    health_command: tuple[str, ...] = ()
    """See ``oci.Process.health_command``."""

    @property
    def label(self) -> str:
        """Names the image in a message."""
        if not self.digest:
            return "an unknown image"
        return visible(f"'{self.name[:255] or 'image'}' ({self.digest.removeprefix('sha256:')[:12]})")

    def render(self) -> str:
        """Returns the file's text, with one character for each byte."""
        return msgspec.json.encode(self).decode("latin-1") + "\n"


def parse(text: str) -> Record | None:
    """Reads the result of ``Record.render``. A damaged record counts as none."""
    return lenient.from_json(text.encode("latin-1"), Record)


def of_image(image: oci.Image, passwd: str, group: str) -> Record:
    """Returns an image's record. The arguments and errors are those of ``oci.settings_of``."""
    empty = ContainerConfig.parse(0, "")
    try:
        settings, _ = oci.settings_of(image, empty, passwd, group)
    except GuestError:  # the image has no usable command, so the user names one
        settings, _ = oci.settings_of(image, empty.edit({"entrypoint": "/"}), passwd, group)
    volumes = tuple("/" + path.strip("/") for path in image.process.volumes or () if path.isprintable())
    return Record(
        digest=image.digest,
        values=values_of(empty.edit(settings)),
        volumes=volumes,
        ports=tuple(port[:16] for port in image.process.ports[:_MAX_PORTS]),
        program=shlex.join(image.process.entrypoint or ()),
        health_command=image.process.health_command,
    )


def values_of(config: ContainerConfig) -> dict[str, str]:
    """Returns all that an image can set. Each variable has a key of its own, such as ``env PATH``."""
    return (
        {key: config.settings[key] for key in _SETTINGS if key in config.settings}
        | {_VARIABLE + name: value for name, value in config.env.items()}
        | {
            line.key: line.value
            for line in config.raw
            if line.key in KEYS and (line.key, line.value) != (CWD, "/")
        }
    )


def assumed(config: ContainerConfig, new: Record) -> Record:
    """Returns a record for a container that has none.

    A variable or an entry point that differs from the new image's may be the user's, so it must stay.
    """
    present = values_of(config)
    raw = {key: value for key, value in present.items() if key == "arch" or key in KEYS}
    return Record(values={key: value for key, value in new.values.items() if key in present} | raw)


def applied(config: ContainerConfig, record: Record) -> ContainerConfig:
    """Returns the configuration with the image's values where it has none. Raises ``GuestError``."""
    present = values_of(config)
    absent = {key: v for key, v in record.values.items() if key not in present and _follows(config, key)}
    return _with_values(config, absent | present) if absent else config


def own_settings(settings: Mapping[str, str], record: Record) -> dict[str, str]:
    """Returns the result of ``oci.settings_of`` without what the record implies."""
    implied = {"env", "entrypoint"} if _is_application(record) else {"env"}
    marks = {CWD: "/"} if _is_application(record) else {}
    return marks | {key: value for key, value in settings.items() if key not in implied}


def overridden(config: ContainerConfig, record: Record) -> dict[str, str]:
    """Returns the image's values that the container does not use."""
    present = values_of(applied(config, record))
    return {key: value for key, value in record.values.items() if present.get(key) != value}


def merged(config: ContainerConfig, old: Record, new: Record) -> ContainerConfig:
    """Returns the configuration for the image ``new``. Raises ``GuestError``.

    What the user has set or changed stays so, and so does a deleted raw line. The rest follows the image.
    """
    present = values_of(config)

    def is_own(key: str) -> bool:
        if _follows(config, key) and (old.is_implied or key not in present):
            return key in present
        return present.get(key) != old.values.get(key)

    sources = {key: present if is_own(key) else new.values for key in (*present, *new.values)}
    values = {key: source[key] for key, source in sources.items() if key in source}
    own = present.get("entrypoint", "")
    has_own_arguments = own != old.values.get("entrypoint") and own.startswith(f"{old.program} ")
    if has_own_arguments and old.program and new.program:
        values["entrypoint"] = new.program + own.removeprefix(old.program)
    if "entrypoint" not in values:
        raise GuestError(
            f"the image has no usable command; set one with 'pct set {config.vmid} --entrypoint'"
        )
    whole = _with_values(config, values)
    if not new.is_implied:
        return whole
    implied = {key for key in values if _follows(config, key) and not is_own(key)}
    if _is_application(new):
        values.setdefault(CWD, "/")
    else:
        implied.discard("entrypoint")
    return _with_values(config, {key: value for key, value in values.items() if key not in implied})


def _follows(config: ContainerConfig, key: str) -> bool:
    """Returns whether the image's value applies if the configuration lacks it."""
    return key == "entrypoint" or (key.startswith(_VARIABLE) and config.unprivileged)


def _is_application(record: Record) -> bool:
    """An init system stays in the configuration, because an absent entry point stands for an application."""
    return record.values.get("entrypoint", INIT_SYSTEMS[0]) not in INIT_SYSTEMS


def _with_values(config: ContainerConfig, values: Mapping[str, str]) -> ContainerConfig:
    try:
        return _edited(config, values)
    except ValueError as error:
        raise GuestError(f"the image's settings in {PATH} can't be used: {str(error)[:200]}") from None


def _edited(config: ContainerConfig, values: Mapping[str, str]) -> ContainerConfig:
    variables = {key.removeprefix(_VARIABLE): v for key, v in values.items() if key.startswith(_VARIABLE)}
    wanted = {key: values.get(key, "") for key in _SETTINGS} | {"env": environment.render(variables)}
    settings = {key: config.schema.normalize(key, value) for key, value in wanted.items() if value}
    config = config.edit(settings, frozenset(wanted.keys() - settings.keys()))
    raw = [line for line in config.raw if line.key not in KEYS]
    for key in sorted(KEYS & values.keys()):
        if not values[key].isprintable():
            raise ValueError(f"{key} has a control character")
        raw.append(RawLine(0, key, values[key]))
    return config.with_document(config.document.with_raw_lines(raw))
