"""Finds the API method for a request's path.

Each method declares a path template, such as ``/nodes/{node}/qemu``. The router builds a tree of these
templates once.

A literal path segment has priority over a parameter. If a path has no GET method of its own, a GET request
lists the path's children. If a template ends with ``{volume}`` or ``{cidr}``, that parameter takes the
rest of the path, since volume ids and networks contain slashes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from urllib.parse import unquote

from kvorum.core.errors import NotImplementedHere
from kvorum.interface.declare import Method
from kvorum.interface.decode import Decoder
from kvorum.interface.requirements import NodeOnly

_GREEDY = ("volume", "cidr")
_NO_VALUES: Mapping[str, str] = {}


@dataclass(frozen=True)
class Route:
    """One method with its decoder."""

    method: Method

    @cached_property
    def decoder(self) -> Decoder:
        """The decoder of the method's parameters.

        It is built on first use, because a daemon loads all methods but calls few of them.
        """
        return Decoder(self.method.parameters, clears=self.method.verb == "PUT")


@dataclass(frozen=True, slots=True)
class Listing:
    """A directory index, which lists the names of a path's children.

    A GET request returns this index if no API method handles the request.
    """

    names: tuple[str, ...]

    def rows(self) -> list[dict[str, str]]:
        """Returns the index as an API response, with one row for each name in ``names``.

        A row holds the name in both ``name`` and ``subdir``, because clients may read either field.
        """
        return [{"name": name, "subdir": name} for name in self.names]


@dataclass(frozen=True, slots=True)
class Match:
    """The API method or directory index that was found for a request, and the request's path parameters."""

    target: Route | Listing
    values: Mapping[str, str]


@dataclass(slots=True)
class _Node:
    static: dict[str, _Node] = field(default_factory=dict)
    parameter: _Node | None = None
    name: str = ""
    routes: dict[str, Route] = field(default_factory=dict)
    is_listed: bool = False
    """Whether directory listings show this path: true if users may call a method at or below it.

    Methods that only cluster nodes may call don't count.
    """

    def match(self, verb: str, values: Mapping[str, str]) -> Match | None:
        route = self.routes.get(verb)
        if route is not None:
            return Match(route, values)
        if verb == "GET" and self.is_listed and (self.static or self.parameter):
            names = sorted(name for name, child in self.static.items() if child.is_listed)
            return Match(Listing(tuple(names)), values)
        return None


class Router:
    """Finds declared methods by verb and path."""

    def __init__(self, methods: Iterable[Method]) -> None:
        self._root = _Node()
        for method in methods:
            self._add(method)
        self._fixed: dict[tuple[str, str], Match] = {}
        self._collect(self._root, "")

    def match(self, verb: str, path: str) -> Match:
        """Find the API method or directory index that answers a request, such as ``GET /nodes``.

        ``path`` is percent-encoded and does not include the prefix ``/api2/json``. Raises
        ``NotImplementedHere`` if nothing matches.
        """
        match = self._fixed.get((verb, path))
        if match is None:
            segments = [unquote(segment) for segment in path.split("/") if segment]
            match = self._walk(self._root, verb, segments, 0, {})
        if match is None:
            raise NotImplementedHere(f"Method '{verb} {unquote(path) or '/'}' not implemented")
        return match

    def _walk(
        self, node: _Node, verb: str, segments: list[str], position: int, values: dict[str, str]
    ) -> Match | None:
        if position == len(segments):
            return node.match(verb, values)
        segment = segments[position]
        child = node.static.get(segment)
        if child is not None:
            match = self._walk(child, verb, segments, position + 1, values)
            if match is not None:
                return match
        child = node.parameter
        if child is None:
            return None
        if child.name in _GREEDY and not child.static and child.parameter is None:
            return child.match(verb, values | {child.name: "/".join(segments[position:])})
        return self._walk(child, verb, segments, position + 1, values | {child.name: segment})

    def _add(self, method: Method) -> None:
        node = self._root
        is_listed = not isinstance(method.permission, NodeOnly)
        node.is_listed |= is_listed
        for segment in method.path.split("/"):
            if not segment:
                continue
            if segment.startswith("{"):
                name = segment[1:-1]
                if node.parameter is None:
                    node.parameter = _Node(name=name)
                assert node.parameter.name == name, (
                    f"{method.path}: '{name}' is called '{node.parameter.name}' by another method"
                )
                node = node.parameter
            else:
                node = node.static.setdefault(segment, _Node())
            node.is_listed |= is_listed
        node.routes[method.verb] = Route(method)

    def _collect(self, node: _Node, path: str) -> None:
        """Index all paths that have no parameters, so that ``match`` finds them in one dict look-up."""
        for verb in {*node.routes, "GET"}:
            match = node.match(verb, _NO_VALUES)
            if match is not None:
                self._fixed[verb, path or "/"] = match
        for name, child in node.static.items():
            self._collect(child, f"{path}/{name}")
