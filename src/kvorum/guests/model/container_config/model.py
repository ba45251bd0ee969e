"""Provides a container's configuration as typed values."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from typing import Self

from kvorum.core.entry_checks import is_near_miss
from kvorum.core.errors import Failure, ParameterError
from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.config import Document, GuestConfig, values
from kvorum.guests.model.config.document import RawLine
from kvorum.guests.model.config.model import sort_key
from kvorum.guests.model.config.pending import SECTION, Pending
from kvorum.guests.model.config.reading import Fault
from kvorum.guests.model.container_config import environment, options, program_lines
from kvorum.guests.model.container_config.cards import Card
from kvorum.guests.model.container_config.host_access import Device, Features
from kvorum.guests.model.container_config.id_maps import DEFAULT_ID_MAP, DistinctRanges, IdMap, IdRange
from kvorum.guests.model.container_config.mounts import KERNEL_FOLDERS, ROOT, Mount

INIT_SYSTEMS = ("/sbin/init", "/usr/sbin/init", "/lib/systemd/systemd")


class ContainerConfig(GuestConfig):
    """One container's configuration. No property raises: call ``check_complete`` before a start."""

    __slots__ = ()
    schema = options.SCHEMA

    @classmethod
    def _of(cls, vmid: int, document: Document, version: int | None) -> Self:
        config = super()._of(vmid, document, version)
        faults = map(config._with_advice, config.faults)
        return replace(config, faults=(*faults, *config._raw_id_map()[1], *config._idle_options()))

    def check_complete(self) -> None:
        super().check_complete()
        if ROOT not in self.settings:
            raise GuestConfigError(
                f"{self.label} can't start: it has no root volume; set one with 'pct set {self.vmid} "
                "--rootfs STORAGE:VOLUME'"
            ).meaning(Failure.NEVER)

    def _prevents_start(self, fault: Fault) -> bool:
        # Ignoring a mistyped 'unprivileged' would run the container as the node's root.
        return fault.essential or self._hides_unprivileged(fault)

    def _hides_unprivileged(self, fault: Fault) -> bool:
        return "unprivileged" not in self.settings and is_near_miss(fault.key, "unprivileged")

    def _with_advice(self, fault: Fault) -> Fault:
        if not self._hides_unprivileged(fault):
            return fault
        return replace(fault, advice="correct the spelling in the file, as in 'unprivileged: 1'")

    @property
    def mistyped_unprivileged(self) -> Fault | None:
        """The fault of an ``unprivileged`` line whose key or value is mistyped, if there is one."""
        return next(filter(self._hides_unprivileged, self.faults), None)

    def with_pending(self, pending: Pending) -> Self:
        return self.with_document(pending.put(self.document.with_raw_lines_of(SECTION)))

    @property
    def name(self) -> str:
        return self.hostname

    @property
    def hostname(self) -> str:
        """The container's host name; by default ``CT`` and its id, such as ``CT100``."""
        return self.text("hostname", f"CT{self.vmid}")

    @property
    def memory_mib(self) -> int:
        """The limit of the container's memory; by default 512 MiB."""
        return self.number("memory", 512)

    @property
    def swap_mib(self) -> int:
        """The limit of the container's swap space; by default 512 MiB."""
        return self.number("swap", 512)

    @property
    def cpus(self) -> int:
        """The number of processors that the container may use; 0 for all of its node's."""
        return self.number("cores", 0)

    @property
    def cpu_limit(self) -> float:
        """The limit of processor time, in cores; 0 for no limit."""
        return float(self.text("cpulimit", "0"))

    @property
    def cpu_weight(self) -> int:
        """``cpuunits`` within the range of cgroup v2's ``cpu.weight``; by default 100."""
        return min(self.number("cpuunits", 0) or 100, 10_000)

    @property
    def arch(self) -> str:
        """The architecture of the container's programs, in Debian's words."""
        return self.text("arch", "amd64")

    @property
    def ostype(self) -> str:
        """The distribution, or "" if it is unknown. With ``unmanaged``, Kvorum changes no file inside."""
        return self.text("ostype")

    @property
    def cmode(self) -> str:
        """What a console connects to: ``tty``, ``console`` or ``shell``."""
        return self.text("cmode", "tty")

    @property
    def ttys(self) -> int:
        """The number of terminals with a login."""
        return self.number("tty", 2)

    @property
    def has_console(self) -> bool:
        """Whether the container has a /dev/console."""
        return self.flag("console", True)

    @property
    def nameservers(self) -> list[str]:
        """The addresses of the name servers; empty if the setting is missing."""
        return values.words(self.text("nameserver"))

    @property
    def search_domains(self) -> list[str]:
        """The search domains; empty if the setting is missing."""
        return values.words(self.text("searchdomain"))

    @property
    def timezone(self) -> str:
        """A zone, ``host`` for the node's, or "" to leave the container's zone as it is."""
        return self.text("timezone")

    @property
    def entrypoint(self) -> str:
        """The command line of the first process."""
        return self.text("entrypoint", "/sbin/init")

    @property
    def boots_a_system(self) -> bool:
        """Whether the first process is an init system, and not an application."""
        return not self.runs_image_program and self.entrypoint in INIT_SYSTEMS

    @property
    def runs_image_program(self) -> bool:
        """Whether the first process is an application that only the record in the root volume names.

        Such a container has the raw line of its working directory, even if that is /.
        """
        return "entrypoint" not in self.settings and any(line.key == program_lines.CWD for line in self.raw)

    @property
    def may_have_image(self) -> bool:
        """Whether the container looks like one from an OCI image. Only its root volume tells for sure."""
        return "entrypoint" in self.settings or self.runs_image_program

    @property
    def env(self) -> dict[str, str]:
        """The variables of the first process."""
        return environment.parse(self.text("env"))

    def with_raw_variables_in_env(self) -> Self:
        """Returns a configuration with the same meaning, in which ``env`` has the variables of raw lines."""
        if not (lines := program_lines.variables(raw := self.raw)):
            return self
        added = environment.parse("\0".join(line.unquoted for line in raw if line in lines))
        pending = self.pending
        if "env" in pending.changes or "env" in pending.delete:
            pending = pending.stage({"env": environment.render(self.applied().env | added)}, ())
        config = self.with_pending(pending).edit({"env": environment.render(self.env | added)})
        return config.with_document(
            config.document.with_raw_lines([each for each in raw if each not in lines])
        )

    @property
    def unprivileged(self) -> bool:
        """Whether the container's root is an ordinary user on the node. A file without the key says no."""
        return self.flag("unprivileged")

    @property
    def features(self) -> Features:
        """The abilities beyond the default, such as ``nesting``."""
        return Features.parse(self.text("features"))

    @property
    def has_strict_profile(self) -> bool:
        """Whether the AppArmor profile is LXC's own without ``nesting``, which allows only a few mounts."""
        return not self.features.nesting and not any(
            line.key.startswith(("lxc.apparmor.", "lxc.aa_")) for line in self.raw
        )

    @property
    def mounts(self) -> dict[str, Mount]:
        """The root volume, then the mount points by their numbers."""
        disks = sorted(self.disks.items(), key=lambda item: item[0] != ROOT)
        return {key: Mount(key, disk) for key, disk in disks}

    @property
    def left_out_of_backups(self) -> list[str]:
        return [key for key, mount in self.mounts.items() if mount.volume is not None and not mount.backup]

    @property
    def cards(self) -> dict[str, Card]:
        """The network cards by key, sorted by their numbers."""
        return self._family("net", Card.parse)

    @property
    def devices(self) -> dict[str, Device]:
        """The node's devices that the container gets, by key."""
        return self._family("dev", Device.parse)

    @property
    def bridges(self) -> dict[str, str]:
        return {key: card.bridge for key, card in self.cards.items() if card.bridge}

    @property
    def boot_disk_bytes(self) -> int:
        """The size of the root volume."""
        root = self.disks.get(ROOT)
        return (root.size_bytes or 0) if root else 0

    @property
    def raw(self) -> tuple[RawLine, ...]:
        """The ``lxc.*`` lines, in the file's order.

        Those below ``[PENDING]`` count too, because that is where ``>>`` puts them while a change is pending.
        """
        return (*self.document.raw_lines(), *self.document.raw_lines(SECTION))

    @property
    def raw_binds(self) -> list[str]:
        """The node's paths that ``lxc.mount.entry`` lines bind, except for devices and the kernel's files."""
        entries = (line.unquoted.split() for line in self.raw if line.key == "lxc.mount.entry")
        paths = (each[0] for each in entries if each[3:] and {"bind", "rbind"} & {*each[3].split(",")})
        return [path for path in paths if path.lstrip("/").partition("/")[0] not in KERNEL_FOLDERS]

    @property
    def id_map(self) -> IdMap:
        """The ids of the container's users on the node. Empty if they are the node's own."""
        return self._raw_id_map()[0] or (DEFAULT_ID_MAP if self.unprivileged else IdMap())

    def check_distinct(self, keys: Collection[str]) -> None:
        """Raise ``ParameterError`` if one of ``keys`` has another one's path, volume or card's name."""
        mounts = self.mounts
        volumes = {key: m.disk.file for key, m in mounts.items() if m.volume and m.disk.new_size_gib is None}
        for what, found in (
            ("path", {key: mount.path for key, mount in mounts.items()}),
            ("volume", volumes),
            ("name", {key: card.name for key, card in self.cards.items()}),
        ):
            counts = Counter(found.values())
            if key := max((key for key in found.keys() & keys if counts[found[key]] > 1), default=""):
                other = next(other for other in found if other != key and found[other] == found[key])
                raise ParameterError({key: f"{other} has the {what} '{found[key]}' too; choose another"})

    def _raw_id_map(self) -> tuple[IdMap, list[Fault]]:
        """Returns the valid ranges of the ``lxc.idmap`` lines, and a fault for each invalid one."""
        distinct, faults = DistinctRanges(), []
        for line in self.raw:
            if line.key == "lxc.idmap" and not line.value:  # as in LXC, this takes back the lines before it
                distinct = DistinctRanges()
            elif line.key == "lxc.idmap":
                try:
                    distinct.add(IdRange.parse(line.unquoted, " "))
                except ValueError as error:
                    location = self.document.location(line.line)
                    faults.append(Fault("", location, f"lxc.idmap: {error}", essential=True))
        return IdMap(tuple(distinct.ranges)), faults

    def _idle_options(self) -> Iterator[Fault]:
        for key, mount in self.mounts.items():
            for name in mount.without_effect:
                location = self.document.location(self.document.parts[0].settings[key].line)
                yield Fault(key, location, f"{name}=1 in {key} is not supported")

    def _family[T](self, family: str, parse: Callable[[str], T]) -> dict[str, T]:
        keys = sorted((key for key in self.settings if sort_key(key)[0] == family), key=sort_key)
        return {key: parse(self.settings[key]) for key in keys}
