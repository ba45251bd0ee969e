"""Has what ``rbd`` and ``cephfs`` storages share: the way to their Ceph cluster, and its health."""

from __future__ import annotations

from typing import Any

from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import NodeResources, StorageKind
from kvorum.storage.kinds.rbd import client, health, settings
from kvorum.storage.kinds.rbd.client import Client
from kvorum.storage.model import InvalidSetting, Secret, Setting

KEYRING = Secret(
    "keyring", "The user's keyring, as 'ceph auth get' prints it. A command takes the file's name.",
    "Keyring", multiline=True,
)  # fmt: skip
MONHOST = Setting(
    "monhost", label="Monitors", description="The addresses of Ceph's monitors, separated by spaces.",
    example="192.0.2.20 192.0.2.21 192.0.2.22",
)  # fmt: skip
USERNAME = Setting("username", label="User name", description="The user without 'client.'.", default="admin")


def connection_error(entry: StorageEntry, *names: str) -> InvalidSetting | None:
    """Checks ``monhost``, and the settings in ``names``, whose values are names in Ceph."""
    try:
        settings.monitors(entry.options.get("monhost", ""))
    except ValueError as error:
        return InvalidSetting("monhost", str(error), "host names or IP addresses, with optional ports")
    keys = (key for key in names if key in entry.options)
    return next(filter(None, (settings.name_error(key, entry.options[key]) for key in keys)), None)


class OnCeph(StorageKind):
    """A storage in a Ceph cluster."""

    cluster_noun = "Ceph cluster"
    _resources: NodeResources

    @classmethod
    def refusal(cls, kind: StorageKind) -> StorageError:
        return StorageError(f"storage '{kind.id}' is not in Ceph; name one of the type rbd or cephfs")

    async def cluster_status(self) -> dict[str, Any]:
        """Returns what ``ceph status`` reports. Only the monitors must answer. Raises ``StorageError``."""
        return dict(await self._connection().call("cluster_status", deadline_s=health.DEADLINE_S))

    async def fragility(self) -> str:
        return health.fragility(health.raised(await self.cluster_status()))

    @property
    def _user(self) -> str:
        return self.entry.options.get("username", "admin")

    def _connection(self, pool: str = "", namespace: str = "") -> Client:
        """Returns the way to a pool, or only to the monitors. Raises ``StorageError``."""
        monhost, text_of = self.entry.options.get("monhost", ""), self._resources.text_of
        own = settings.options_in(text_of(settings.OWN_CONF.format(name=self.id)), self._user)
        own.pop("mon_host", None)  # the name of this cluster's folder would not show it
        options = {
            "client_mount_timeout": str(client.CONNECT_DEADLINE_S),
            **settings.options_in("" if monhost else text_of(settings.CLUSTER_CONF), self._user),
            **own,
            **({"mon_host": ",".join(settings.monitors(monhost))} if monhost else {}),
            "keyring": "", "admin_socket": "", "log_file": "",
        }  # fmt: skip
        if not options.get("mon_host"):
            raise StorageError(f"storage '{self.id}' needs the addresses of Ceph's monitors; set 'monhost'")
        if keyring := self._resources.password(self.id, "keyring"):
            options["key"] = settings.key_in(keyring, self._user)
        elif options.get("auth_client_required") != "none":
            raise StorageError(f"storage '{self.id}' needs the key of client.{self._user}; set 'keyring'")
        return Client(self.id, self._user, pool, namespace, monhost, options)
