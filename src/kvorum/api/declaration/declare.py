"""Provides the decorator and the types that declare an API method as one typed function.

    class GuestPath(Parameters):
        node: NodeName
        vmid: Vmid

    @method("GET", "/nodes/{node}/qemu/{vmid}/status/current",
            permission=Privilege("/vms/{vmid}", "VM.Audit"), where=Where.NODE, protected=True)
    async def status(ctx: Context, p: GuestPath) -> GuestStatus:
        '''Get a VM's current state.'''

The REST API, ``pvesh``, commands such as ``qm start``, OpenAPI and the documentation are derived from these
declarations.

A long-running method is declared with ``task=True`` and has two parts. First it does all its checks, so that
errors reach the caller directly. Then it returns the remaining work as a value of type ``Work``. That work
runs as a task, and the caller gets the task's id (UPID).
"""

from __future__ import annotations

import enum
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated, Any, Protocol

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, WithJsonSchema

from kvorum.api.declaration.formats import SchemaPattern
from kvorum.api.declaration.requirements import Requirement
from kvorum.api.declaration.signature import read_signature
from kvorum.core import ids, property_string
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.core.problems import Checks
from kvorum.store import Store

if TYPE_CHECKING:
    from kvorum.core.dependents import Affects, Subject

LOCAL = "local"
NEW_CONNECTION_S = 1.0
"""Up to which age a connection counts as new, in seconds from the end of its TLS handshake."""


class Parameters(BaseModel):
    """The parameters of a method, including those in its path. Unknown parameters are an error.

    Each field is named after its parameter. For names with dashes, use an alias:
    ``Field(alias="target-node")``.

    Pydantic builds the validator for these fields only when the method is first called.
    """

    model_config = ConfigDict(
        extra="forbid", populate_by_name=True, frozen=True, defer_build=True, allow_inf_nan=False
    )

    def check_objects(self, store: Store) -> None:
        """Raise ``KvorumError`` if the parameters name an object that their method must never work on.

        This runs after the check of the permissions, and before the method.
        """


class NoParameters(Parameters):
    """The parameter model of a method that takes no parameters."""


def _boolean(value: object) -> object:
    return property_string.boolean(value) if isinstance(value, str) else value


NodeName = Annotated[
    str, AfterValidator(ids.node_name), SchemaPattern(ids.NODE), Field(description="The node's name.")
]
Vmid = Annotated[
    int,
    BeforeValidator(lambda value: ids.vmid(value)),
    WithJsonSchema({"type": "integer", "minimum": ids.VMID_MIN, "maximum": ids.VMID_MAX}),
    Field(description="The VM's id."),
]
StorageName = Annotated[
    str,
    AfterValidator(ids.storage_name),
    SchemaPattern(ids.STORAGE),
    Field(description="The storage's name."),
]
Boolean = Annotated[bool, BeforeValidator(_boolean)]
"""A boolean parameter. It accepts 1/0, on/off, yes/no and true/false, and is output as 1 or 0."""


@dataclass(frozen=True, slots=True)
class ForRoot:
    """Reserves a parameter for ``root@pam`` and for other nodes.

    All other callers, including root's API tokens, may only pass a false value such as 0.
    """


RootBoolean = Annotated[Boolean, ForRoot()]
"""A ``Boolean`` that only root may set."""


class Where(enum.Enum):
    """The node that must handle a method."""

    ANY = "any"
    """Any node can answer from its copy of the store."""
    NODE = "node"
    """Only the node named in the request's path can answer. Other nodes forward the request to it."""


@dataclass(frozen=True, slots=True)
class Identity:
    """The caller of a method: a user, a user's API token, or another node.

    ``user`` has the form ``name@realm``. ``node`` is set only if the caller is a node.
    """

    user: str
    token: str | None = None
    node: str | None = None
    address: str = ""
    """The address of the client, for the audit log, or ``LOCAL`` for a command on this node."""

    @property
    def is_root(self) -> bool:
        """Whether the caller is ``root@pam`` itself, rather than another user or an API token."""
        return self.user == "root@pam" and self.token is None

    @property
    def is_local_root(self) -> bool:
        """Whether the request comes from a local command that runs as root."""
        return self.user == "root@pam" and (self.token, self.node, self.address) == (None, None, LOCAL)

    @property
    def name(self) -> str:
        """The name in tasks and logs: ``user@realm`` or ``user@realm!token``."""
        return f"{self.user}!{self.token}" if self.token else self.user

    def owns(self, name: str) -> bool:
        """Returns whether the caller owns the tasks of ``name``, which is a user or an API token.

        Callers own their own tasks. A user also owns the tasks of their API tokens.
        """
        return self.name in (name, name.partition("!")[0])


class Authority(Protocol):
    """Decides what a caller may do. The package ``api.access`` implements it."""

    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        """Returns whether the ACLs give the caller the privilege on the path, directly or by inheritance."""
        ...

    def rights(self, identity: Identity) -> Callable[[str, str], bool]:
        """Returns a function ``(path, privilege) -> bool`` that checks many paths quickly for one caller.

        The function reflects the permissions at the time of this call. Use it for one request only.
        """
        ...

    def grants(self, identity: Identity) -> object:
        """Returns a value that differs from an earlier one if the caller's permissions have changed."""
        ...

    def groups(self, user: str) -> frozenset[str] | None:
        """Returns the groups of a user, or ``None`` if the user does not exist."""
        ...


class Observer(Protocol):
    """Warns callers about the side effects of their changes, whichever method has made them."""

    def begin(self, context: Context, vmids: Sequence[int]) -> Callable[[], Sequence[str]]:
        """Note the state before a user's call. Returns a function that returns the warnings afterwards.

        ``vmids`` are the guests that the call names. Neither function may raise.
        """
        ...


class Services:
    """The services that a daemon provides to its methods, by type: ``services.get(GuestManager)``."""

    def __init__(self) -> None:
        self._by_type: dict[type[object], object] = {}
        self.checks = Checks()
        """The checks that fill the list of problems (see ``core.problems``)."""
        self.observers: list[Observer] = []
        """They see each call of a user, except for GET requests."""
        self.forecasts: list[Callable[[Context, Subject], Awaitable[Sequence[str]]]] = []
        """They return warnings about what a method with ``affects`` is about to break."""
        self.markers: list[Callable[[Context, str, object], object]] = []
        """They add fields to each ``Marked`` result. They get the method's path and its result."""
        self.providers: list[Callable[[type[object]], None]] = []
        """They get the type of a service that is asked for but missing, and may add it."""

    def add[S](self, kind: type[S], service: S) -> S:
        """Register a service under its type, and return it. Each type can only be registered once."""
        assert kind not in self._by_type, f"{kind.__name__} registered twice"
        self._by_type[kind] = service
        return service

    def get[S](self, kind: type[S]) -> S:
        """Returns the service of this type. Raises ``KvorumError`` if this daemon does not provide it."""
        for provide in self.providers if kind not in self._by_type else ():
            provide(kind)
        try:
            return self._by_type[kind]  # type: ignore[return-value]  # keyed by its own type
        except KeyError:
            raise KvorumError(f"this daemon does not provide {kind.__name__}") from None


class Upload(Protocol):
    """A file that a client is uploading. Its content is streamed as it arrives."""

    def chunks(self) -> AsyncIterator[bytes]:
        """Yields the file's content in pieces of at most 64 KiB. The content can be read only once.

        Raises ``ParameterError`` if the upload is incomplete or stalls.
        """
        ...


class WebSocket(Protocol):
    """An open websocket (RFC 6455), for a method declared with ``websocket=True``."""

    async def receive(self) -> bytes | None:
        """Returns the next message, or ``None`` once the client has closed the socket.

        A text message is returned as UTF-8 bytes.
        """
        ...

    async def send(self, data: bytes) -> None:
        """Send a message, waiting if the client is slow. Raises ``ConnectionError`` if the client is gone."""
        ...


WebSocketHandler = Callable[[WebSocket], Awaitable[None]]
"""The result of a method with ``websocket=True``: a function that talks to the client over the socket.

The method does its checks before it returns the function. The socket closes when the function ends.
"""


@dataclass(frozen=True, slots=True)
class Context:
    """The context of a method call: the store, the daemon's services, and the caller's identity."""

    store: Store
    services: Services
    identity: Identity
    authority: Authority
    upload: Upload | None = None
    """The uploaded file, for a method declared with ``upload=True``."""
    warnings: list[str] = field(default_factory=list)
    """A method adds sentences here that its caller should read. They don't change the method's result."""

    def service[S](self, kind: type[S]) -> S:
        """Short for ``services.get``."""
        return self.services.get(kind)

    def allowed(self, path: str, privilege: str) -> bool:
        """Returns whether the caller has a privilege on a path, for methods that filter their results."""
        return self.authority.allowed(self.identity, path, privilege)

    def require(self, path: str, *privileges: str) -> None:
        """Raise ``PermissionDenied`` unless the caller has at least one of the privileges on a path."""
        if not any(self.allowed(path, privilege) for privilege in privileges):
            raise PermissionDenied(f"Permission check failed ({path}, {'|'.join(privileges)})")

    def rights(self) -> Callable[[str, str], bool]:
        """Returns a faster version of ``allowed``, for checking thousands of paths within one request."""
        return self.authority.rights(self.identity)


class TaskLog(Protocol):
    """The log of a running task. Its lines reach the log file, the web page and the terminal."""

    def line(self, text: str) -> None:
        """Append one line to the task's log. ``core/task_lines.py`` marks it as a detail or a result."""
        ...

    def warn(self, text: str) -> None:
        """Append a warning to the log. The task then ends with ``WARNINGS: n`` instead of ``OK``."""
        ...

    def progress(self, fraction: float, text: str = "") -> None:
        """Report the progress from 0 to 1, for progress bars. It is not written to the log."""
        ...


@dataclass(frozen=True, slots=True)
class Detached:
    """Marks a task whose work is done by a process that outlives the daemon.

    The end of the daemon cancels ``Work.run`` but does not end the task. The next daemon continues it
    (``TaskRunner.resume``).
    """

    on_started: Callable[[str], None]
    """A function that gets the task's UPID, before ``Work.run`` begins."""
    stop: Callable[[str], Awaitable[None]]
    """A function that gets the user who stops the task. It replaces the cancellation, and may refuse."""


@dataclass(frozen=True, slots=True)
class Work:
    """Describes a task that an API method wants to start. ``type`` and ``id`` become part of the UPID.

    If the user stops the task, ``run`` may be cancelled at any await, and must then clean up.
    """

    type: str
    id: str
    run: Callable[[TaskLog], Awaitable[None]]
    on_polled: Callable[[Identity], None] | None = None
    """A function that is called whenever somebody reads the status or the log of the running task."""
    on_skipped: Callable[[], None] | None = None
    """A cleanup function, which is called instead of ``run`` if the task is stopped before it begins.

    It must free the resources that ``run`` would have freed.
    """
    detached: Detached | None = None
    result: str = ""
    """What a terminal says after a success, for a task whose log has no line that says it."""


@dataclass(frozen=True, slots=True)
class Command:
    """Declares a command for an API method. ``Command("qm start", "vmid")`` declares ``qm start <vmid>``.

    ``arguments`` names the positional parameters, in order. A final ``name...`` takes all remaining words.
    If the method's path contains ``{node}``, that parameter defaults to the local node.

    ``output`` names the function in the package ``cli`` that prints the result. The default output is a table
    or ``key: value`` lines.
    """

    name: str
    arguments: tuple[str, ...]
    output: str
    fixed: Mapping[str, str]
    aliases: tuple[str, ...]

    def __init__(
        self,
        name: str,
        *arguments: str,
        output: str = "",
        fixed: Mapping[str, str] | None = None,
        aliases: tuple[str, ...] = (),
    ) -> None:
        object.__setattr__(self, "name", name)
        object.__setattr__(self, "arguments", arguments)
        object.__setattr__(self, "output", output)
        object.__setattr__(self, "fixed", dict(fixed or {}))
        object.__setattr__(self, "aliases", aliases)


Handler = Callable[[Context, Any], Awaitable[object]]


@dataclass(frozen=True, slots=True)
class Method:
    """One declared method."""

    verb: str
    path: str
    handler: Handler
    parameters: type[Parameters]
    result: Any
    """The annotated return type. The schema of the result is derived from it."""
    permission: Requirement
    where: Where
    protected: bool
    """Whether the method must run in pvedaemon, as root. Other methods may run in pveproxy."""
    task: bool
    allow_token: bool
    summary: str
    commands: tuple[Command, ...] = field(default=())
    upload: bool = False
    """Whether the method takes a file.

    The request's body is then streamed as ``multipart/form-data``, with the form fields before the file.
    """
    works_offline: bool = False
    """Whether the method also works while the node named in the path is offline.

    The node that received the request then answers it from stored data, instead of forwarding it.
    """
    websocket: bool = False
    """Whether the method answers with a websocket. It then returns a ``WebSocketHandler``."""
    new_connection: bool = False
    """Whether a request from the network must come over a new connection. An older one is closed."""
    option_groups: Mapping[str, Mapping[str, str]] = field(default_factory=dict, compare=False)
    """For the help: headings, each with the names and descriptions of parameters that apply in that case."""
    affects: Affects | None = None
    """The object that the method removes or moves, if others can depend on it."""
    module: str = __name__
    """The module whose import declares the method. The handler may come from another module."""


DECLARED: dict[tuple[str, str], Method] = {}
"""The methods of the imported modules, by verb and path."""


def _module_being_imported() -> str:
    frame = sys._getframe()
    while frame.f_code.co_name != "<module>" and frame.f_back:
        frame = frame.f_back
    return str(frame.f_globals["__name__"])


def method(
    verb: str,
    path: str,
    *,
    permission: Requirement,
    where: Where = Where.ANY,
    protected: bool = False,
    task: bool = False,
    allow_token: bool = True,
    commands: tuple[Command, ...] = (),
    upload: bool = False,
    works_offline: bool = False,
    websocket: bool = False,
    new_connection: bool = False,
    option_groups: Mapping[str, Mapping[str, str]] | None = None,
    affects: Affects | None = None,
) -> Callable[[Callable[[Context, Any], Awaitable[Any]]], Callable[[Context, Any], Awaitable[Any]]]:
    """Returns a decorator that declares a function ``(ctx: Context, p: SomeParameters)`` as an API method.

    The first paragraph of the function's docstring becomes the method's description. Each combination of verb
    and path can be declared only once.
    """

    def register(
        function: Callable[[Context, Any], Awaitable[Any]],
    ) -> Callable[[Context, Any], Awaitable[Any]]:
        parameters, result = read_signature(function)
        key = (verb, path)
        assert key not in DECLARED, f"{verb} {path} declared twice"
        DECLARED[key] = Method(
            verb=verb,
            path=path,
            handler=function,
            parameters=parameters,
            result=result,
            permission=permission,
            where=where,
            protected=protected,
            task=task,
            allow_token=allow_token,
            summary=(function.__doc__ or "").strip().split("\n\n")[0],
            commands=commands,
            upload=upload,
            works_offline=works_offline,
            websocket=websocket,
            new_connection=new_connection,
            option_groups=option_groups or {},
            affects=affects,
            module=_module_being_imported(),
        )
        return function

    return register


def declared() -> tuple[Method, ...]:
    """Returns all methods that the imported modules declare, sorted by path and verb."""
    return tuple(DECLARED[key] for key in sorted(DECLARED, key=lambda k: (k[1], k[0])))
