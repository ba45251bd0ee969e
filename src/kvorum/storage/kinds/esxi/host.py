"""Logs in to an ESXi host with pyVmomi, and lists its datastores and VMs.

A node keeps one session for each storage, because a host has only a few hundred of them.
"""

from __future__ import annotations

import contextlib
import http.client
import re
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any
from xml.parsers.expat import ExpatError

from kvorum.core.connection_errors import excerpt
from kvorum.core.limited import Allowance
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.esxi.https import DEADLINE_S, MAX_ANSWER_BYTES, TIMEOUT_S, Address, HostAway
from kvorum.storage.model import StorageStatus

REFUSED_PAUSE_S = 900.0
"""How long a refused password is not sent again. ESXi locks an account after five failures."""
FRESH_S = 30.0
FIRST_ANSWER_S = 1.5
_PATH = re.compile(r"\[([^\]/]+)\] (.+)")
_DATASTORE = ("summary.name", "summary.url", "summary.capacity", "summary.freeSpace")
_VM = ("name", "summary.config.vmPathName", "runtime.powerState", "summary.storage")
_STATES = {"poweredOff": "off", "suspended": "suspended"}


@dataclass(frozen=True, slots=True)
class ListedVm:
    """A VM of the host. ``path`` is that of its VMX file, and ``state`` is off, running or suspended."""

    name: str
    path: str
    state: str
    size: int
    used: int


@dataclass(frozen=True, slots=True)
class Inventory:
    """What a host has. ``datastores`` maps each name and id in /vmfs/volumes to the datastore's name."""

    datastores: Mapping[str, str]
    vms: tuple[ListedVm, ...]
    space: StorageStatus


class _PlainConnection(http.client.HTTPSConnection):
    """Refuses a compressed answer, which pyVmomi would unpack to any size."""

    def __init__(self, responses: contextlib.ExitStack, *arguments: Any, **options: Any) -> None:
        """``responses`` gets each answer. pyVmomi does not close one that it has failed to read."""
        super().__init__(*arguments, **options)
        self._responses = responses

    def getresponse(self) -> http.client.HTTPResponse:
        response = self._responses.enter_context(super().getresponse())
        if response.getheader("Content-Encoding", "identity").lower() != "identity":
            raise http.client.HTTPException
        return response


class Host:
    """A session with a host. All methods block, and raise ``StorageError``."""

    def __init__(self, address: Address, user: str, password: str) -> None:
        self.address = address
        self.login = (address, user, password)
        self._lock, self._status_lock = threading.Lock(), threading.Lock()
        self._allowance = Allowance()
        self._responses = contextlib.ExitStack()
        self._stub: Any = None
        self._content: Any = None
        self._refused_until = 0.0
        self._last: StorageStatus | str | None = None
        self._refresh: threading.Thread | None = None
        self._refresh_began = 0.0

    @property
    def cookie(self) -> str:
        """The cookie of the session that ``inventory`` has last used."""
        return str(self._stub.cookie).partition(";")[0] if self._stub else ""

    def inventory(self) -> Inventory:
        """Ask the host for its datastores and VMs. Logs in if there is no valid session."""
        if not self._lock.acquire(timeout=TIMEOUT_S):
            raise HostAway(f"{self.address} does not answer; check the host and the network")
        try:
            self._allowance.renew(DEADLINE_S, MAX_ANSWER_BYTES)
            inventory = _inventory(self._objects())
        except StorageError as error:
            self._last = str(error)
            raise
        finally:
            self._lock.release()
        self._last = inventory.space
        return inventory

    def status(self) -> StorageStatus:
        """Returns the last known space and renews it in the background, so a silent host delays nobody."""
        with self._status_lock:
            age_s = time.monotonic() - self._refresh_began
            if self._refresh is None or (age_s > FRESH_S and not self._refresh.is_alive()):
                self._refresh, age_s = threading.Thread(target=self._renew, name="esxi", daemon=True), 0.0
                self._refresh_began = time.monotonic()
                self._refresh.start()
        if self._last is None:
            self._refresh.join(max(0.0, FIRST_ANSWER_S - age_s))
        if isinstance(last := self._last, StorageStatus):
            return last
        raise StorageError(last or f"{self.address} has not answered yet; check the host and the network")

    def log_out(self) -> None:
        """End the session in the background."""
        threading.Thread(target=self._log_out, name="esxi", daemon=True).start()

    def _log_out(self) -> None:
        with self._lock:
            self._allowance.renew(DEADLINE_S, MAX_ANSWER_BYTES)
            if self._content is not None:
                with contextlib.suppress(Exception):  # the host ends an idle session by itself
                    self._content.sessionManager.Logout()
            self._content = None
            self._disconnect()

    def _renew(self) -> None:
        with contextlib.suppress(StorageError):  # ``inventory`` notes the error
            self.inventory()

    def _disconnect(self) -> None:
        """Close the connection, which the host would drop when it is idle. The session goes on."""
        self._responses.close()
        if self._stub is not None:
            self._stub.DropConnections()

    def _objects(self) -> list[Any]:
        from pyVmomi import vim, vmodl  # imported late: it takes 17 MiB, and few nodes need it

        try:
            with self.address.explained():
                if self._content is not None:
                    with contextlib.suppress(vim.fault.NotAuthenticated):
                        return _retrieve(self._content)
                self._log_in()
                return _retrieve(self._content)
        except vim.fault.InvalidLogin:
            self._refused_until = time.monotonic() + REFUSED_PAUSE_S
            raise self._refusal() from None
        except vmodl.MethodFault as fault:
            reason = excerpt(str(fault.msg or type(fault).__name__), [self.login[2]])
            raise StorageError(
                f"{self.address} refuses the request ({reason}); check the user's role"
            ) from None
        except (ExpatError, KeyError, AttributeError, TypeError, ValueError):
            raise self._not_esxi("does not answer like ESXi") from None
        except Exception as error:
            # pyVmomi raises a plain Exception for the status 500 without a fault.
            if type(error) is Exception or type(error).__module__.startswith("pyVmomi"):
                raise self._not_esxi("does not answer like ESXi") from None
            raise
        finally:
            self._disconnect()

    def _log_in(self) -> None:
        from pyVmomi import SoapAdapter, vim

        self._disconnect()
        self._content = None
        if time.monotonic() < self._refused_until:
            raise self._refusal()
        address, user, password = self.login
        stub = self._stub = SoapAdapter.SoapStubAdapter(
            address.server, address.port, sslContext=address.context(self._allowance),
            httpConnectionTimeout=TIMEOUT_S, acceptCompressedResponses=False,
        )  # fmt: skip
        stub.scheme = partial(_PlainConnection, self._responses)
        content = vim.ServiceInstance("ServiceInstance", stub).RetrieveContent()
        if content.about.apiType != "HostAgent":
            raise self._not_esxi("is a vCenter")
        content.sessionManager.Login(user, password)
        self._content = content

    def _not_esxi(self, what: str) -> StorageError:
        return StorageError(f"'{self.address.server}' {what}; enter the address of the ESXi host itself")

    def _refusal(self) -> StorageError:
        return StorageError(
            f"{self.address} refuses the password of '{self.login[1]}', or has locked the account; check "
            "'username' and set 'password' again"
        )


def _retrieve(content: Any) -> list[Any]:
    """Returns the properties of all datastores and VMs, with one request that creates nothing on the host."""
    from pyVmomi import vim, vmodl

    query: Any = vmodl.query.PropertyCollector
    vms = query.TraversalSpec(type=vim.Datastore, path="vm")
    datastores = query.TraversalSpec(type=vim.Datacenter, path="datastore", selectSet=[vms])
    datacenters = query.TraversalSpec(type=vim.Folder, path="childEntity", selectSet=[datastores])
    wanted = query.FilterSpec(
        objectSet=[query.ObjectSpec(obj=content.rootFolder, selectSet=[datacenters])],
        propSet=[
            query.PropertySpec(type=vim.Folder, pathSet=["name"]),  # its fault shows an expired session
            query.PropertySpec(type=vim.Datastore, pathSet=list(_DATASTORE)),
            query.PropertySpec(type=vim.VirtualMachine, pathSet=list(_VM)),
        ],
    )
    objects = list(content.propertyCollector.RetrieveContents([wanted]))
    for missing in (missing for each in objects for missing in each.missingSet):
        if isinstance(missing.fault, vim.fault.NotAuthenticated):
            raise missing.fault
    return objects


def _inventory(objects: list[Any]) -> Inventory:
    datastores: dict[str, str] = {}
    vms, total, free = {}, 0, 0
    for values in ({each.name: each.val for each in found.propSet} for found in objects):
        if name := values.get("summary.name"):
            datastores |= {values.get("summary.url", "").rstrip("/").rpartition("/")[2]: name, name: name}
            total += int(values.get("summary.capacity", 0))
            free += int(values.get("summary.freeSpace", 0))
        elif match := _PATH.fullmatch(values.get("summary.config.vmPathName", "")):
            path, space = f"{match[1]}/{match[2]}", values.get("summary.storage")
            used, unused = (int(space.committed), int(space.uncommitted)) if space else (0, 0)
            state = _STATES.get(values.get("runtime.powerState", ""), "running")
            vms[path] = ListedVm(str(values.get("name", "")), path, state, used + unused, used)
    status = StorageStatus(total=total, used=total - free, avail=free)
    return Inventory(datastores, tuple(vms[path] for path in sorted(vms)), status)
