"""Replaces the names in a parsed file with what they stand for. No I/O. ``model.py`` describes the result."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace

from msgspec import structs

from kvorum.core.error_codes import ErrorCode, InvalidValue
from kvorum.core.sections import Problem
from kvorum.network.firewall.model import (
    ICMP,
    ICMPV6,
    LOCAL_NETWORK,
    MANAGEMENT,
    Action,
    Addresses,
    Alias,
    AnyRule,
    BrokenRule,
    ClusterFirewall,
    GroupRule,
    GuestFirewall,
    HostFirewall,
    IpSet,
    LocalNetwork,
    Member,
    Name,
    Rule,
    Scope,
    Span,
)
from kvorum.network.firewall.parse import in_order
from kvorum.network.firewall.rule_lines import FieldError
from kvorum.network.firewall.values import contents, merged
from kvorum.network.firewall.vnet_sets import Lookup, no_sets

NOWHERE = Span(0, 0, 0)
"""The value of the alias ``local_network`` while the nodes' network is unknown. It contains no address."""


def resolve_cluster(
    file: ClusterFirewall, local_network: LocalNetwork | None = None, sets: Lookup = no_sets
) -> ClusterFirewall:
    """Resolves cluster.fw. ``local_network`` is the value of that alias unless the file defines it."""
    first, *further = local_spans(file, local_network or LocalNetwork()) or (NOWHERE,)
    aliases = {LOCAL_NETWORK: Alias(LOCAL_NETWORK, first, further=tuple(further)), **file.aliases}
    names = Names(replace(file, aliases=aliases))
    file = replace(file, aliases=aliases, ipsets=names.resolved_sets(file.ipsets))
    names = Names(file, problems=names.problems, sets=sets)
    groups = {name: replace(group, rules=names.rules(group.rules)) for name, group in file.groups.items()}
    rules = names.rules(file.rules)
    return replace(file, rules=rules, groups=groups, problems=in_order((*file.problems, *names.problems)))


def local_spans(file: ClusterFirewall, local: LocalNetwork) -> tuple[Span, ...]:
    """Returns the addresses of ``local_network``."""
    if (alias := file.aliases.get(LOCAL_NETWORK)) and alias.line:
        return (alias.span,) if alias.span else ()
    members = file.ipsets[MANAGEMENT].members if MANAGEMENT in file.ipsets else ()
    if local.public and any(each.value == local.public and not each.nomatch for each in members):
        return (local.public,)
    return local.spans


def resolve_host(file: HostFirewall, cluster: ClusterFirewall, sets: Lookup = no_sets) -> HostFirewall:
    """Resolves a node's file. ``cluster`` must be resolved."""
    names = Names(cluster, sets=sets)
    rules = names.rules(file.rules)
    return replace(file, rules=rules, problems=in_order((*file.problems, *names.problems)))


def resolve_guest(file: GuestFirewall, cluster: ClusterFirewall, sets: Lookup = no_sets) -> GuestFirewall:
    """Resolves a guest's file. ``cluster`` must be resolved."""
    names = Names(cluster, file)
    file = replace(file, ipsets=names.resolved_sets(file.ipsets))
    names = Names(cluster, file, names.problems, sets)
    rules = names.rules(file.rules)
    return replace(file, rules=rules, problems=in_order((*file.problems, *names.problems)))


class Names:
    """Looks up the names that one file may use, and collects the problems."""

    def __init__(
        self,
        cluster: ClusterFirewall,
        guest: GuestFirewall | None = None,
        problems: Iterable[Problem] = (),
        sets: Lookup = no_sets,
    ) -> None:
        self._cluster, self._guest, self._sets = cluster, guest or GuestFirewall(), sets
        self.problems = list(problems)

    def alias_scope(self, name: Name) -> Scope:
        """Returns the file in which an alias is looked up."""
        return name.scope or (Scope.GUEST if name.name in self._guest.aliases else Scope.CLUSTER)

    def set_scope(self, name: Name) -> Scope:
        """Returns the file in which an IP set is looked up."""
        return name.scope or (Scope.GUEST if name.name in self._guest.ipsets else Scope.CLUSTER)

    def alias(self, name: Name) -> tuple[Span, ...]:
        """Returns an alias' addresses. Raises ``ValueError``."""
        file = self._guest if self.alias_scope(name) is Scope.GUEST else self._cluster
        if name.scope is Scope.SDN or (alias := file.aliases.get(name.name)) is None:
            raise _missing("alias", name)
        if alias.span is None:
            raise ValueError(f"the alias '{name}' can't be read")
        return alias.span, *alias.further

    def resolved_sets(self, ipsets: Mapping[str, IpSet]) -> dict[str, IpSet]:
        """Returns IP sets with their ``spans``, and with members that name no alias."""
        return {name: self._resolved_set(each) if each.alias_lines else each for name, each in ipsets.items()}

    def rules(self, rules: Iterable[AnyRule]) -> tuple[AnyRule, ...]:
        """Returns resolved rules."""
        return tuple(map(self._rule_or_broken, rules))

    def rule(self, rule: AnyRule) -> Rule | GroupRule:
        """Returns a resolved rule. Raises ``FieldError``."""
        if isinstance(rule, BrokenRule):
            raise FieldError("", rule.cause)
        if isinstance(rule, GroupRule):
            if rule.group not in self._cluster.groups:
                raise FieldError("action", f"there is no security group '{rule.group}'")
            return rule
        if rule.source is None and rule.dest is None:
            return rule
        source, dest = self._addresses(rule, "source", rule.source), self._addresses(rule, "dest", rule.dest)
        resolved = structs.replace(rule, source=source, dest=dest)
        if not ip_versions(resolved):
            raise FieldError(
                "dest" if dest else "source", "the rule mixes IPv4 and IPv6, so it never matches"
            )
        return resolved

    def _rule_or_broken(self, rule: AnyRule) -> AnyRule:
        try:
            return rule if isinstance(rule, BrokenRule) else self.rule(rule)
        except FieldError as error:
            cause = error.sentence
        if rule.enabled:
            self.problems.append(Problem(rule.line, cause, fatal=True))
        blocks, direction = (
            (rule.action is not Action.ACCEPT, rule.direction) if isinstance(rule, Rule) else (True, None)
        )
        return BrokenRule(cause, blocks, direction, rule.enabled, rule.line, rule.text)

    def _addresses(self, rule: Rule, field: str, given: Addresses | None) -> Addresses | None:
        try:
            if given is not None and given.ipset is not None and given.ipset.scope is Scope.SDN:
                return Addresses(self._vnet_set(given.ipset), ipset=given.ipset)
            if given is not None and given.ipset is not None:
                return Addresses(ipset=self._ipset(given.ipset, accepts=rule.action is Action.ACCEPT))
            if given is not None and given.aliases:
                spans = (*given.spans, *(span for name in given.aliases for span in self.alias(name)))
                return Addresses(merged(span for span in spans if span != NOWHERE))
        except ValueError as error:
            raise FieldError(field, str(error)) from None
        return given

    def _vnet_set(self, name: Name) -> tuple[Span, ...]:
        if (found := self._sets(name.name)) is None:
            raise _missing("IP set", name)
        if isinstance(found, str):
            raise ValueError(f"the IP set '{name}' can't be read: {found}")
        return found

    def _ipset(self, name: Name, *, accepts: bool) -> Name:
        exact = Name(name.name, self.set_scope(name))
        file = self._guest if exact.scope is Scope.GUEST else self._cluster
        if (ipset := file.ipsets.get(name.name)) is None:
            raise _missing("IP set", name)
        if accepts in ipset.gaps:  # a lost exclusion would accept more, and a lost member block less
            raise ValueError(f"the IP set '{name}' has a line that can't be read")
        return exact

    def _resolved_set(self, ipset: IpSet) -> IpSet:
        members, gaps = list(ipset.members), ipset.gaps
        for index, line in ipset.alias_lines.items():
            name, nomatch = members[index].value, members[index].nomatch
            assert isinstance(name, Name)
            try:
                members[index], *further = (Member(span, nomatch) for span in self.alias(name))
                members += further
            except ValueError as error:
                self.problems.append(Problem(line, str(error), fatal=True))
                members[index], gaps = Member(None, nomatch), gaps | {nomatch}
        return IpSet(ipset.name, tuple(members), contents(members), ipset.line, gaps=gaps)


def ip_versions(rule: Rule) -> set[int]:
    """Returns the IP versions that a rule's own addresses and protocols allow. IP sets don't count."""
    versions = {4, 6}
    for addresses in (rule.source, rule.dest):
        if addresses is not None and addresses.spans and not (addresses.aliases or addresses.ipset):
            versions &= {span.version for span in addresses.spans}
    protocols = {service.protocol for service in rule.services}
    return versions & ({4} if protocols == {ICMP} else {6} if protocols == {ICMPV6} else {4, 6})


def _missing(noun: str, name: Name) -> InvalidValue:
    error = InvalidValue(f"there is no {noun} '{name}'")
    return error.because(ErrorCode.FIREWALL_NAME_MISSING, name=str(name))
