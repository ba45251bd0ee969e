"""Finds the archive from which a new container gets its files, and unpacks it."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from kvorum.api.declaration import Context, TaskLog
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.features import TODAYS_FORMS
from kvorum.core.ids import VolumeId
from kvorum.core.plain_text import visible
from kvorum.guests.container import image_roots, inside
from kvorum.guests.container.inside import written
from kvorum.guests.container.templates import image_record, oci
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.storage import Storages, names
from kvorum.store.node_versions import node_versions


@dataclass(frozen=True, slots=True)
class FromTemplate:
    """Fills a new container's volumes from a template."""

    archive: Path
    password: str = field(default="", repr=False)
    ssh_keys: str = ""
    ignore_errors: bool = False
    reference: str = ""
    """The image's name in its registry, if it is known."""
    has_volumes: bool = False
    """Whether the caller looks after the folders in which the image keeps its data."""
    implies: bool = False
    """Whether all nodes can start a container whose configuration leaves the image's values out."""

    async def fill(self, tree: inside.Tree, config: ContainerConfig, log: TaskLog) -> Mapping[str, str]:
        """Unpack the template and set the container up. Returns the settings that its files tell."""
        of_image = {}
        if image := await asyncio.to_thread(oci.read_image, self.archive):
            of_image = await self._unpack_image(image, tree, config, log)
        else:
            await inside.unpack(tree, self.archive, log, ignore_errors=self.ignore_errors)
        found = await inside.personalise(
            tree,
            log,
            password=self.password,
            ssh_keys=self.ssh_keys,
            ostype=config.ostype,
            template=self.archive.name,
        )
        if image:
            await written.note_image(tree)
        told = {"arch": found.arch, "ostype": found.ostype}
        return {key: value for key, value in told.items() if value and key not in config.settings} | of_image

    async def _unpack_image(
        self, image: oci.Image, tree: inside.Tree, config: ContainerConfig, log: TaskLog
    ) -> dict[str, str]:
        """Unpack an OCI image. Returns the settings that run its program."""
        folders = ("/dev", "/etc", "/proc", "/sys", oci.working_folder(image.process))
        files = await inside.unpack_layers(tree, self.archive, image.layers, folders, log)
        settings, warnings = oci.settings_of(
            image, config, files.text("/etc/passwd"), files.text("/etc/group")
        )
        if image.misfit:
            log.warn(f"The image {image.misfit}. Its program needs an emulator.")
        for warning in warnings:
            log.warn(warning)
        record = image_record.of_image(image, files.text("/etc/passwd"), files.text("/etc/group"))
        record = msgspec.structs.replace(
            record,
            name=visible(self.archive.name),
            reference=self.reference,
            is_implied=self.implies and config.unprivileged,
        )
        await image_roots.write_record(tree, record)
        own = config.text("entrypoint")
        if record.program and own and not (self.has_volumes or own.startswith(("/", record.program))):
            log.line(
                f"'entrypoint' replaces the image's entry point, which is {visible(record.program[:200])}. "
                "To give that one arguments, write it before them."
            )
        mounted = tuple(f"{mount.path}/" for mount in config.mounts.values())
        bare = [path for path in record.volumes if not f"{path}/".startswith(mounted)]
        if bare and not self.has_volumes:
            log.line(
                f"The image's data in {', '.join(bare)[:400]} has no mount point. An update gives it one."
            )
        return image_record.own_settings(settings, record) if record.is_implied else settings


def may_imply(ctx: Context) -> bool:
    """Returns the value for ``FromTemplate.implies``. The previous release reads no record at a start."""
    return node_versions(ctx.store).all_have(TODAYS_FORMS)


async def find_template(ctx: Context, name: str, parameter: str = "ostemplate") -> tuple[Path, int]:
    """Returns a template's file and its size, if the caller may read it. Raises ``KvorumError``.

    ``name`` is a volume id. Root may also give the path of a file.
    """
    if name.startswith("/"):
        if not ctx.identity.is_root:
            raise PermissionDenied(f"only root can use the path '{name}'")
        try:
            return Path(name), (await asyncio.to_thread(Path(name).stat)).st_size
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", error)
            raise ParameterError({parameter: f"can't read '{name}': {reason}"}) from None
    try:
        volume = VolumeId.parse(name)
    except ValueError as error:
        raise ParameterError({parameter: str(error)}) from None
    if names.content(volume) != "vztmpl":
        hint = "add restore=1" if names.content(volume) == "backup" else "write STORAGE:vztmpl/FILE"
        raise ParameterError({parameter: f"'{volume}' is not a template; {hint}"})
    ctx.require(f"/storage/{volume.storage}", "Datastore.AllocateSpace", "Datastore.Audit")
    kind = ctx.service(Storages).of(volume)
    size_bytes = await kind.size(volume)
    return kind.file(volume), size_bytes
