"""Runs one API call: checks permissions, decodes parameters, calls the method, and starts its task.

Each package has its methods in ``methods.py`` or ``methods/``. ``tasks.runner`` runs the tasks.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple, Protocol

from kvorum.api.declaration.declare import (
    Authority,
    Context,
    ForRoot,
    Identity,
    Parameters,
    Services,
    TaskLog,
    Upload,
    Work,
)
from kvorum.api.declaration.decode import Pairs, check_lengths
from kvorum.api.declaration.permission import ROOT, authorise
from kvorum.api.declaration.requirements import Anyone, LoggedIn
from kvorum.api.declaration.router import Listing, Match, Route, Trait
from kvorum.core import ids
from kvorum.core.error_codes import warning_line
from kvorum.core.errors import HandledBy, KvorumError, ParameterError, PermissionDenied
from kvorum.store import Store

NOBODY = Identity(user="nobody@none")
"""The identity of an anonymous caller, for methods that need no login. It has no privileges."""


class Answer(NamedTuple):
    """A method's result, and the warnings for its caller."""

    result: object
    warnings: Sequence[str] = ()


class TaskStarter(Protocol):
    """Starts tasks. The package ``api.tasks`` implements it."""

    def start(self, work: Work, user: str) -> str:
        """Start a task for ``user``. Returns the task's UPID at once."""
        ...


class Auditor(Protocol):
    """Records who changed what. The package ``api.access`` implements it."""

    def note(
        self,
        identity: Identity,
        verb: str,
        path: str,
        parameters: Mapping[str, str],
        status: int,
        outcome: str,
    ) -> None:
        """Record a requested change. ``outcome`` is the UPID of its task, or the error message."""
        ...


class NoTasks:
    """The ``TaskStarter`` of a process that runs no tasks, such as pveproxy."""

    def start(self, work: Work, user: str) -> str:
        raise AssertionError(f"the method that starts the task '{work.type}' must be protected=True")


class NoAudit:
    """The ``Auditor`` for calls that the audit log does not record."""

    def note(
        self, identity: Identity, verb: str, path: str, parameters: Mapping[str, str], status: int,
        outcome: str,
    ) -> None:  # fmt: skip
        return


class Caller:
    """Calls API methods with this daemon's services. ``auditor`` records all calls except GET requests."""

    def __init__(
        self,
        store: Store,
        services: Services,
        authority: Authority,
        tasks: TaskStarter,
        auditor: Auditor,
    ) -> None:
        self._store = store
        self._services = services
        self._authority = authority
        self._tasks = tasks
        self._auditor = auditor

    def authorise(self, match: Match, identity: Identity | None, pairs: Pairs) -> None:
        """Check that the caller may call the method. Do this before handling the request.

        Await ``match.load`` first, unless the caller is not logged in.
        Raises ``AuthenticationError`` or ``PermissionDenied``.
        """
        try:
            self._authorise(match, identity, pairs)
        except KvorumError as error:
            self._audit(match, identity, pairs, error.code, str(error))
            raise

    def _authorise(self, match: Match, identity: Identity | None, pairs: Pairs) -> None:
        target = match.target
        if isinstance(target, Listing) or (identity is None and not match.has(Trait.PUBLIC)):
            authorise(LoggedIn(), identity, self._authority, {})
            return
        method = target.method
        if identity is not None and identity.token is not None and not method.allow_token:
            raise PermissionDenied("Permission check failed (API tokens may not call this method)")
        if identity is None or identity.node is None:  # nodes send whole files
            check_lengths(method.parameters, pairs)
        if not isinstance(method.permission, Anyone):
            authorise(method.permission, identity, self._authority, _path_variables(match.values, pairs))

    async def call(
        self, match: Match, identity: Identity | None, pairs: Pairs, upload: Upload | None = None
    ) -> object:
        """Call the method like ``answer``, and return only its result."""
        return (await self.answer(match, identity, pairs, upload)).result

    async def answer(
        self, match: Match, identity: Identity | None, pairs: Pairs, upload: Upload | None = None
    ) -> Answer:
        """Call the method. If it starts a task, the result is the UPID, and the task's log has the warnings.

        ``authorise`` must have accepted the caller first. That check sees only the raw parameters, so a
        client could evade a rule for VM ``100`` by writing ``0100``. ``answer`` therefore decodes the
        parameters and checks the permission again. Raises ``ParameterError``, ``PermissionDenied`` and
        whatever the method raises.
        """
        await match.load()
        try:
            answer = await self._call(match, identity, pairs, upload)
        except HandledBy:
            raise  # that node records the call
        except ParameterError as error:
            invalid_names = ", ".join(error.errors)  # only the names: the messages may quote a password
            self._audit(match, identity, pairs, error.code, f"{error.args[0]} ({invalid_names})")
            raise
        except KvorumError as error:
            self._audit(match, identity, pairs, error.code, str(error))
            raise
        except Exception as error:
            self._audit(match, identity, pairs, 500, type(error).__name__)
            raise
        result = answer.result
        upid = result if isinstance(result, str) and result.startswith("UPID:") else ""
        self._audit(match, identity, pairs, 200, upid)
        return answer

    def _audit(
        self, match: Match, identity: Identity | None, pairs: Pairs, status: int, outcome: str
    ) -> None:
        route = match.target
        if not isinstance(route, Route) or route.verb == "GET":
            return
        path = "/".join(
            match.values.get(part[1:-1], part) if part.startswith("{") else part
            for part in route.path.split("/")
        )
        fields = route.method.parameters.model_fields if pairs else {}  # a forwarded method is not loaded
        declared = {field.alias or name for name, field in fields.items()}
        for field in fields.values():
            declared.update(getattr(field.validation_alias, "choices", ()))  # further names of a parameter
        parameters = {name: text for name, text in pairs if name in declared and name not in match.values}
        self._auditor.note(identity or NOBODY, route.verb, path, parameters, status, outcome)

    async def _call(
        self, match: Match, identity: Identity | None, pairs: Pairs, upload: Upload | None
    ) -> Answer:
        target = match.target
        if isinstance(target, Listing):
            _check_names(match.values)
            return Answer(target.rows())
        method = target.method
        parameters = target.decoder.decode(match.values, pairs)
        if not isinstance(method.permission, Anyone | LoggedIn):
            authorise(method.permission, identity, self._authority, _parsed_values(parameters))
        caller = identity or NOBODY
        if (caller.user, caller.token) != (ROOT, None) and caller.node is None:
            for name in _root_only_parameters(type(parameters)):
                if getattr(parameters, name):
                    raise PermissionDenied(f"only root can use '{name}'")
        parameters.check_objects(self._store)
        context = Context(self._store, self._services, caller, self._authority, upload)
        is_change = method.verb != "GET" and identity is not None and identity.node is None
        observers = self._services.observers if is_change else ()
        comparisons = [observer.begin(context, _named_guests(parameters)) for observer in observers]
        if is_change and method.affects is not None:
            subject = method.affects.subject(dict(parameters))
            for forecast in self._services.forecasts:
                context.warnings.extend(await forecast(context, subject))

        def warnings() -> list[str]:
            return [*context.warnings, *(text for compare in comparisons for text in compare())]

        result = await method.handler(context, parameters)
        if isinstance(result, Work):
            assert method.task, (
                f"{method.verb} {method.path} returned Work and is not declared with task=True"
            )
            return Answer(self._tasks.start(_with_warnings(result, warnings), caller.name))
        for mark in self._services.markers if match.has(Trait.MARKED) else ():
            result = mark(context, method.path, result)
        return Answer(result, warnings())


def _named_guests(parameters: Parameters) -> list[int]:
    return [value for name, value in parameters if name.endswith("vmid") and isinstance(value, int)]


def _with_warnings(work: Work, warnings: Callable[[], Sequence[str]]) -> Work:
    """Returns a task that ends its log with the warnings."""

    async def run(log: TaskLog) -> None:
        await work.run(log)
        for (
            text
        ) in warnings():  # after ``log.warn``, clients that expect the status OK would report a failure
            log.line(warning_line(text))

    return replace(work, run=run)


@functools.cache
def _root_only_parameters(model: type[Parameters]) -> tuple[str, ...]:
    """Returns the parameters that only root may use."""
    fields = model.model_fields.items()
    return tuple(
        name for name, field in fields if any(isinstance(marker, ForRoot) for marker in field.metadata)
    )


def _path_variables(path_values: Mapping[str, str], pairs: Pairs) -> Mapping[str, str]:
    """Returns the values for the variables of a permission path, such as ``vmid`` in ``/vms/{vmid}``.

    A value in the URL's path overrides a query or body parameter of the same name.
    """
    return {**dict(pairs), **path_values} if pairs else path_values


def _parsed_values(parameters: Parameters) -> Mapping[str, str]:
    return {
        field.alias or name: str(value)
        for name, field in type(parameters).model_fields.items()
        if isinstance(value := getattr(parameters, name), str | int)
    }


def _check_names(values: Mapping[str, str]) -> None:
    """Raise ``ParameterError`` if a path contains an invalid node name, VM id or storage name."""
    errors = {}
    for name, check in _NAME_CHECKS.items():
        try:
            if name in values:
                check(values[name])
        except ValueError as error:
            errors[name] = str(error)
    if errors:
        raise ParameterError(errors)


_NAME_CHECKS: Mapping[str, Callable[[str], object]] = {
    "node": ids.node_name, "vmid": ids.vmid, "storage": ids.storage_name,
}  # fmt: skip
