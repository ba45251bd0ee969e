"""Shows what the setup has found, and asks its questions at a terminal. It changes nothing."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from kvorum.cli.ask import Read, require_yes
from kvorum.cli.failures import CallRefused
from kvorum.cluster.join.join_token import PREFIX
from kvorum.core.errors import KvorumError
from kvorum.host_network.bridge import CAUTIONS, DEFAULT_BRIDGE
from kvorum.node.setup.answers import Answers, ClusterAnswers
from kvorum.node.setup.plan import check_password, describe, plan
from kvorum.node.setup.proposal import Proposal, offers_network
from kvorum.node.setup.storage import Choice, SetupError, choose
from kvorum.notifications.presets import PRESETS

_LABELS = {
    "topic": "Topic to subscribe to in the ntfy app",
    "server": "Server",
    "token": "Token",
    "chat": "The chat's id",
    "url": "The webhook's URL",
    "mailto": "Mail address",
    "password": "Password at the mail server",
    "username": "Login, if it is not the mail address",
    "port": "Port, if it is not 587",
}


def findings(proposal: Proposal) -> str:
    """Returns the table of what the server has."""
    members = ", ".join(proposal["members"])
    no_bridge = (
        f"none; 'pvenode network bridge' says: {proposal['obstacle']}" if proposal["obstacle"] else "none"
    )
    if caution := proposal.get("caution"):
        no_bridge = f"none is proposed: {CAUTIONS[caution]}"
    rows = {
        "Server": f"{proposal['node']}, {proposal['address'] or 'without an address'}",
        "Root's password": "is set, and stays" if proposal["has_password"] else "none",
        "Bridge for guests": proposal["bridge"] or no_bridge,
        "Cluster": f"{proposal['cluster']} ({members})" if proposal["cluster"] else "none",
        "Storage pool": ", ".join(row["storage"] for row in proposal["storages"]) or "none",
        "Notifications": ", ".join(proposal["targets"]) or "only root's local mail",
    }
    if networks := proposal.get("networks"):
        rows["Guests' networks"] = ", ".join(networks)
    if public := proposal.get("public"):
        proposed = "; proposed, because the address is public"
        rows["Firewall"] = "on" if public["firewall"] else f"off{proposed}"
        rows["Second factor"] = "root has one" if public["second_factor"] else f"none{proposed}"
    lines = [f"{title + ':':<19}{text}" for title, text in rows.items()]
    if proposal["sources"]:
        lines += ["Room for a storage:", *_places(proposal)]
    return "\n".join(lines)


def _places(proposal: Proposal) -> Iterator[str]:
    width = max(len(source["name"]) for source in proposal["sources"])
    for number, source in enumerate(proposal["sources"]):
        is_proposed = number == 0 and not source["holds"] and not proposal["storages"]
        yield f"  {source['name']:<{width}}  {describe(source)}{' (proposed)' if is_proposed else ''}"


@dataclass(frozen=True, slots=True)
class Interview:
    """Asks for what the server lacks. A wrong answer gets one sentence, and the question again."""

    proposal: Proposal
    read: Read
    read_secret: Read
    fingerprint_of: Callable[[str], str]

    def run(self) -> tuple[Answers, Choice | None]:
        """Returns the answers, and the places for a storage that the user has typed."""
        proposal = self.proposal
        is_alone = not proposal["cluster"]
        password = "" if proposal["has_password"] else _until_valid(self._password)
        name = _until_valid(self._name) if is_alone else ""
        has_choice = proposal["needs_address"] and len(proposal["addresses"]) > 1
        address = _until_valid(self._address) if has_choice else ""
        is_served = proposal.get("caution") and proposal.get("networks")
        bridge = _until_valid(self._bridge) if proposal["card"] and not is_served else False
        cluster = _until_valid(self._cluster) if is_alone else None
        joins = cluster is not None and not cluster.create  # its networks and notifications will apply
        network = offers_network(proposal) and not (bridge or joins) and _until_valid(self._network)
        choice = _until_valid(self._storage) if proposal["sources"] and not proposal["storages"] else None
        notifications = None if proposal["targets"] or joins else _until_valid(self._notifications)
        url = _until_valid(self._heartbeat) if notifications and not proposal.get("has_heartbeat") else ""
        answers = Answers(password, "", name, address, bridge, cluster, None, notifications, network, url)
        return answers, choice

    def _ask(self, question: str, default: str = "") -> str:
        return self.read(f"{question} [{default}]: " if default else f"{question}: ").strip() or default

    def _one_of(self, question: str, words: Sequence[str]) -> str:
        """The first word is the default. The beginning of a word is enough."""
        answer = self._ask(f"{question} ({', '.join(words)})", words[0]).lower()
        found = [word for word in words if word.startswith(answer)]
        if len(found) != 1:
            raise SetupError(f"type one of {', '.join(words)}")
        return found[0]

    def _checked(self, answers: Answers) -> Answers:
        plan(self.proposal, answers)
        return answers

    def _password(self) -> str:
        password = self.read_secret("Root's new password, for the web page (Enter for none): ")
        if password:
            check_password(password)
            if self.read_secret("The password again: ") != password:
                raise SetupError("the two passwords are different")
        return password

    def _name(self) -> str:
        return self._checked(Answers(name=self._ask("Name of this server", self.proposal["node"]))).name

    def _address(self) -> str:
        question = f"Address at which other servers reach this one ({', '.join(self.proposal['addresses'])})"
        return self._checked(Answers(address=self._ask(question, self.proposal["address"]))).address

    def _bridge(self) -> bool:
        question = f"Give guests a network, by the bridge {DEFAULT_BRIDGE} on {self.proposal['card']}?"
        if self.proposal.get("caution"):
            question = f"{question} Say yes only if your provider allows further MAC addresses."
            return self._one_of(question, ("no", "yes")) == "yes"
        return self._one_of(question, ("yes", "no")) == "yes"

    def _network(self) -> bool:
        question = "Give guests a private network, from which they reach the internet through NAT?"
        return self._one_of(question, ("yes", "no")) == "yes"

    def _cluster(self) -> ClusterAnswers | None:
        wanted = self._one_of("Cluster", ("later", "create", "join"))
        if wanted == "later":
            return None
        if wanted == "create":
            return _until_valid(self._new_cluster)
        return self._checked(Answers(cluster=self._join())).cluster

    def _new_cluster(self) -> ClusterAnswers | None:
        name = self._ask("Name of the cluster", "home")
        return self._checked(Answers(cluster=ClusterAnswers(create=name))).cluster

    def _join(self) -> ClusterAnswers:
        answer = self._ask("Address of a server in the cluster, or a token from 'pvecm token' there")
        if token := next((word for word in answer.split() if word.startswith(PREFIX)), ""):
            return ClusterAnswers(token=token)
        if not answer:
            raise SetupError("a join needs an address or a token")
        try:
            fingerprint = self.fingerprint_of(answer)
        except CallRefused as refusal:
            raise SetupError(str(refusal)) from None
        print(f"The certificate of {answer} has this fingerprint:\n  {fingerprint}")
        require_yes(
            "Does that server's setup, or its 'pvenode cert info', show the same (yes/no)? ", self.read
        )
        if not (password := self.read_secret(f"Root's password on {answer}: ")):
            raise SetupError("a join by address needs that password")
        return ClusterAnswers(join=answer, password=password, fingerprint=fingerprint)

    def _storage(self) -> Choice | None:
        sources = self.proposal["sources"]
        print("A storage of its own gives guests quick snapshots and clones. A disk that you name is ERASED.")
        print(*_places(self.proposal), sep="\n")
        several = ", or several disks for a ZFS RAID" if sum(s["kind"] == "disk" for s in sources) > 1 else ""
        names = self._ask(f"Type a name from this list{several} (Enter for none)").replace(",", " ").split()
        if not names:
            return None
        choice = choose(sources, names, None)
        if len(names) == 1 and choice.sources[0]["kind"] == "disk":
            is_zfs = _until_valid(lambda: self._one_of("Type of the storage", ("lvmthin", "zfs"))) == "zfs"
            return choose(sources, names, "zfspool" if is_zfs else "lvmthin")
        return choice

    def _notifications(self) -> dict[str, str | int] | None:
        service = self._one_of("Send problems to", ("later", *PRESETS))
        if service == "later":
            return None
        values: dict[str, str | int] = {"service": service}
        for each in PRESETS[service].inputs:
            if each.name not in _LABELS:
                continue
            label = _LABELS[each.name] + ("" if each.required or each.default else " (optional)")
            if each.name == "topic":
                value = self._ask(label, f"kvorum-{secrets.token_hex(8)}")
            else:
                value = self.read_secret(f"{label}: ") if each.secret else self._ask(label, each.default)
            if value:
                values[each.name] = value
        self._checked(Answers(notifications=values))
        return values

    def _heartbeat(self) -> str:
        url = self._ask("Heartbeat URL of Healthchecks or Uptime Kuma, to hear of a power cut (optional)")
        self._checked(Answers(heartbeat=url))
        return url


def _until_valid[T](ask: Callable[[], T]) -> T:
    while True:
        try:
            return ask()
        except KvorumError as error:
            print(f"  {error}")
