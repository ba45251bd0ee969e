"""Finds the API method for a request's path.

Each method declares a path template, such as ``/nodes/{node}/qemu``. ``make generate`` lists the templates
in ``routes.txt``, so that a daemon imports a method's module only at the method's first call.

A literal path segment has priority over a parameter. If a path has no GET method of its own, a GET request
lists the path's children. If a template ends with ``{volume}`` or ``{cidr}``, that parameter takes the
rest of the path, since volume ids and networks contain slashes.
"""

from __future__ import annotations

import enum
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cache, cached_property
from importlib import import_module
from pathlib import Path
from urllib.parse import unquote

from kvorum.api.declaration.declare import DECLARED, Method, Where
from kvorum.api.declaration.decode import Decoder
from kvorum.api.declaration.requirements import Anyone, NodeOnly
from kvorum.api.declaration.result_schema import TROUBLE, is_picture, is_viewer_file, result_schema
from kvorum.core import loading
from kvorum.core.errors import NotImplementedHere

TABLE = Path(__file__).with_name("routes.txt")

_GREEDY = ("volume", "cidr")
_NO_VALUES: Mapping[str, str] = {}


_LACKING = {
    "/cluster/sdn/controllers": "Kvorum has no EVPN, BGP or IS-IS; use a VLAN or a VXLAN zone",
    "/cluster/sdn/fabrics": "Kvorum has no fabrics; give a VXLAN zone 'peers' instead",
    "/cluster/sdn/ipams": "Kvorum has no outside IPAM; use 'pve'",
    "/cluster/sdn/dns": "Kvorum updates no outside DNS server; a private network has its own",
}
"""Says why the API has no further methods below these paths."""


class Trait(enum.StrEnum):
    """A fact from a method's declaration that a daemon needs without loading more code."""

    PUBLIC = enum.auto()
    FOR_NODES = enum.auto()
    ON_NODE = enum.auto()
    PROTECTED = enum.auto()
    WORKS_OFFLINE = enum.auto()
    UPLOAD = enum.auto()
    NEW_CONNECTION = enum.auto()
    PICTURE = enum.auto()
    VIEWER_FILE = enum.auto()
    MARKED = enum.auto()


@dataclass
class Route:
    """One line of the table of routes."""

    verb: str
    path: str
    module: str
    traits: tuple[Trait, ...]

    @classmethod
    def of(cls, method: Method) -> Route:
        """Returns the route of a method that is loaded."""
        traits = {
            Trait.PUBLIC: isinstance(method.permission, Anyone),
            Trait.FOR_NODES: isinstance(method.permission, NodeOnly),
            Trait.ON_NODE: method.where is Where.NODE,
            Trait.PROTECTED: method.protected,
            Trait.WORKS_OFFLINE: method.works_offline,
            Trait.UPLOAD: method.upload,
            Trait.NEW_CONNECTION: method.new_connection,
            Trait.PICTURE: is_picture(method.result),
            Trait.VIEWER_FILE: is_viewer_file(method.result),
            Trait.MARKED: method.verb == "GET" and TROUBLE in str(result_schema(method.result)),
        }
        route = cls(method.verb, method.path, method.module, tuple(filter(traits.get, traits)))
        route.method = method
        return route

    @classmethod
    def parse(cls, line: str) -> Route:
        """Returns the route that a line of the table describes."""
        verb, path, module, *traits = map(sys.intern, line.split())
        return cls(verb, path, module, tuple(map(Trait, traits)))

    def line(self) -> str:
        """Returns the route's line in the table."""
        return " ".join((self.verb, self.path, self.module, *self.traits)) + "\n"

    @cached_property
    def method(self) -> Method:
        """The declaration. In a daemon, await ``Match.load`` first, or the import stops the event loop."""
        import_module(self.module)
        return DECLARED[self.verb, self.path]

    @cached_property
    def decoder(self) -> Decoder:
        """The decoder of the method's parameters."""
        return Decoder(self.method.parameters, clears=self.verb == "PUT")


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

    def has(self, trait: Trait) -> bool:
        """Returns whether the target is a method with this trait."""
        return isinstance(self.target, Route) and trait in self.target.traits

    async def load(self) -> None:
        """Import the method's module, unless it is loaded."""
        if isinstance(self.target, Route):
            await loading.load(self.target.module)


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

    def __init__(self, routes: Iterable[Route]) -> None:
        self.routes = tuple(routes)
        self._root = _Node()
        for route in self.routes:
            self._add(route)
        self._fixed: dict[tuple[str, str], Match] = {}
        self._collect(self._root, "")

    @staticmethod
    @cache
    def generated() -> Router:
        """Returns the router for the whole API. It imports no method."""
        return Router(map(Route.parse, TABLE.read_text("utf-8").splitlines()))

    async def preload(self, *packages: str) -> None:
        """Import the methods that packages such as ``replication`` offer to other nodes."""
        prefixes = tuple(f"kvorum.{package}." for package in packages)
        for route in self.routes:
            if Trait.FOR_NODES in route.traits and route.module.startswith(prefixes):
                await loading.load(route.module)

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
            reason = next((f": {text}" for start, text in _LACKING.items() if path.startswith(start)), "")
            raise NotImplementedHere(f"Method '{verb} {unquote(path) or '/'}' not implemented{reason}")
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

    def _add(self, route: Route) -> None:
        node = self._root
        is_listed = Trait.FOR_NODES not in route.traits
        node.is_listed |= is_listed
        for segment in route.path.split("/"):
            if not segment:
                continue
            if segment.startswith("{"):
                name = segment[1:-1]
                if node.parameter is None:
                    node.parameter = _Node(name=name)
                assert node.parameter.name == name, (
                    f"{route.path}: '{name}' is called '{node.parameter.name}' by another method"
                )
                node = node.parameter
            else:
                node = node.static.setdefault(segment, _Node())
            node.is_listed |= is_listed
        node.routes[route.verb] = route

    def _collect(self, node: _Node, path: str) -> None:
        """Index all paths that have no parameters, so that ``match`` finds them in one dict look-up."""
        for verb in {*node.routes, "GET"}:
            match = node.match(verb, _NO_VALUES)
            if match is not None:
                self._fixed[verb, path or "/"] = match
        for name, child in node.static.items():
            self._collect(child, f"{path}/{name}")
