"""Runs ``pvenode setup``: asks or reads the answers, shows the plan, and carries out its steps.

Nothing changes before the last question. Each step is whole or undone, and the next run plans what is left.
"""

from __future__ import annotations

import os
import signal
import stat
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from getpass import getpass
from typing import Any, cast

from kvorum.cli.ask import require_yes
from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CallRefused, CommandFailure, DaemonSilent
from kvorum.cli.follow import INTERRUPTED, OK, follow
from kvorum.cli.main import local_node
from kvorum.cli.setup_questions import Interview, findings
from kvorum.core import programs
from kvorum.core.errors import KvorumError
from kvorum.core.paths import node_paths
from kvorum.host_network.bridge import WITHOUT_BRIDGE
from kvorum.node.setup import answers as answer_file
from kvorum.node.setup.answers import Answers
from kvorum.node.setup.plan import Step, plan, remarks
from kvorum.node.setup.proposal import Proposal, offers_network

RESTART_S = 300.0
POLL_S = 0.25
_STATE = "/kvorum/nodes/localhost/setup"
_AGAIN = "run 'pvenode setup' again for the rest"


class Interrupted(CommandFailure):
    """The user has pressed Ctrl-C."""

    exit_status = INTERRUPTED


def run(answers: str = "", dry_run: str = "0") -> str:
    """Set up this server, and return the last lines of the output. ``answers`` is a file, or - for stdin."""
    client = Client(node_paths().daemon_socket)
    try:
        steps = _agreed_steps(client, answers, is_dry=dry_run == "1")
    except (KeyboardInterrupt, EOFError):
        raise Interrupted("\nThe setup was interrupted; nothing was changed.") from None
    if dry_run == "1":
        return ""
    if not steps:
        state = _proposal(client)
        cluster = f"This server is in the cluster '{state['cluster']}' ({', '.join(state['members'])}). "
        hints = _lack(state) + _exposure(state) + _invitation(client, state)
        return f"{hints}{cluster if state['cluster'] else ''}There is nothing to do."
    carry_out(client, steps)
    with suppress(CommandFailure):
        client.call("POST", "/cluster/problems")  # so that the list no longer has what the setup has mended
    proposal = _proposal(client)
    address = proposal["address"] or local_node()
    page = f"https://{f'[{address}]' if ':' in address else address}:8006"
    login = "log in as root" if proposal["has_password"] else "log in as root, after 'passwd root'"
    return (
        f"\nThe server is set up. Open {page} and {login}.\n"
        f"{_lack(proposal)}{_exposure(proposal)}{_invitation(client, proposal)}"
        "'pvenode problems' lists what else needs you."
    )


def _exposure(proposal: Proposal) -> str:
    """Returns what a server on a public address should get.

    The firewall is no step of the plan, because only the user knows the addresses that must stay in.
    """
    public, text = proposal.get("public"), ""
    if public is not None and not public["firewall"]:
        text += (
            "The address is public, so the whole internet reaches the page's login. Let the firewall admit\n"
            "only the ADDRESS from which you manage the server. SSH stays open, in case that address "
            "changes:\n"
            "  pvesh create /cluster/firewall/rules --type in --macro SSH --action ACCEPT\n"
            "  pvesh create /cluster/firewall/ipset --name management\n"
            "  pvesh create /cluster/firewall/ipset/management --cidr ADDRESS\n"
            "  pvesh set /cluster/firewall/options --enable 1\n"
        )
    if public is not None and not public["second_factor"]:
        text += "On a public address, give root a second factor: open 'My account' on the page.\n"
    return text


def _invitation(client: Client, proposal: Proposal) -> str:
    """Returns what the setup of a cluster's second server asks for, if a person reads it."""
    if len(proposal["members"]) != 1 or not sys.stdout.isatty():
        return ""
    (node,) = proposal["members"]
    certificate: Any = client.call("GET", f"/kvorum/cluster/nodes/{quote(node)}/page-certificate")
    return (
        f"To add a server, run 'pvenode setup' there, and join {proposal['address'] or node}. "
        f"It must show this fingerprint:\n  {certificate['fingerprint']}\n"
    )


def _lack(proposal: Proposal) -> str:
    """Returns how guests get a network on a server without a bridge."""
    if proposal["bridge"]:
        return ""
    if not (networks := proposal.get("networks")):
        return f"{WITHOUT_BRIDGE}\n"
    return (
        f"Guests use the network {networks[0]}. Start a first VM, and let other machines reach its SSH:\n"
        f"  qm launch debian --bridge {networks[0]} --sshkeys /root/.ssh/authorized_keys\n"
        "  pvecm forward add 2222 VMID --to-port 22\n"
    )


def _proposal(client: Client) -> Proposal:
    state: Any = client.call("GET", _STATE)
    if "proposal" not in state:
        raise CommandFailure("this node does not run from Kvorum's package, so it does not set up its server")
    return cast(Proposal, state["proposal"])


def _agreed_steps(client: Client, file: str, *, is_dry: bool) -> list[Step]:
    """Returns the steps of the file, or those that the user has confirmed."""
    if not file and not is_dry and not sys.stdin.isatty():
        raise CommandFailure("there is no terminal to ask at; use 'ssh -t', or give a file with --answers")
    given = _read(file) if file else Answers()
    proposal = _proposal(client)
    print(findings(proposal), end="\n\n", flush=True)
    if not file and (proposal.get("caution") or offers_network(proposal)):
        given = Answers(bridge=False, network=offers_network(proposal))
    if file or is_dry:
        try:
            steps = plan(proposal, given)
        except KvorumError as error:
            raise CommandFailure(f"{file}: {error}") from None
        for remark in remarks(proposal, given):
            print(f"WARN: {remark}", file=sys.stderr)
    else:

        def fingerprint_of(host: str) -> str:
            return str(client.call("GET", "/kvorum/cluster/fingerprint", {"hostname": host}))

        steps = plan(proposal, *Interview(proposal, input, getpass, fingerprint_of).run())
        print()
    if steps:
        print("The plan:", *(f"  {n}. {step.text}" for n, step in enumerate(steps, 1)), sep="\n", flush=True)
    if steps and not file and not is_dry:
        require_yes("Carry it out (yes/no)? ", input)
    return steps


def _read(file: str) -> Answers:
    try:
        with open(0 if file == "-" else file, "rb", closefd=file != "-") as stream:
            mode = os.fstat(stream.fileno()).st_mode
            answers = answer_file.parse(stream.read(answer_file.MAX_BYTES + 1))
    except OSError as error:
        raise CommandFailure(f"can't read '{file}': {error.strerror}") from None
    except KvorumError as error:
        raise CommandFailure(f"{file}: {error}") from None
    if answers.has_secrets and stat.S_ISREG(mode) and mode & 0o044:
        print(f"WARN: other users can read the secrets in '{file}'; delete it afterwards", file=sys.stderr)
    return answers


def carry_out(client: Client, steps: Sequence[Step]) -> None:
    """Run the steps until one fails or the user presses Ctrl-C. Raises ``CommandFailure``."""
    for number, step in enumerate(steps, 1):
        place = f"step {number} of {len(steps)}"
        with _signals(may_stop=step.kind == "storage") as interrupts:
            try:
                print(f"\n[{number}/{len(steps)}] {step.text}", flush=True)
                is_done = _take(client, step)
            except KeyboardInterrupt:
                is_done = False
            except CommandFailure as failure:
                print(failure, file=sys.stderr)
                is_done = False
        if interrupts and not (is_done and number == len(steps)):
            raise Interrupted(f"The setup was interrupted {'after' if is_done else 'in'} {place}; {_AGAIN}.")
        if not is_done:
            raise CommandFailure(f"The setup has stopped in {place}. The steps before it are done; {_AGAIN}.")


@contextmanager
def _signals(*, may_stop: bool) -> Iterator[list[int]]:
    """Yields the list of Ctrl-Cs. The first one lets a short step finish. A lost terminal stops nothing."""
    interrupts: list[int] = []

    def on_interrupt(number: int, _: object) -> None:
        interrupts.append(number)
        if may_stop or len(interrupts) > 1:
            raise KeyboardInterrupt
        os.write(2, b"\nfinishing this step first\n")

    def on_hangup(*_: object) -> None:
        for descriptor in (1, 2):
            os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)

    interrupt, hangup = signal.signal(signal.SIGINT, on_interrupt), signal.signal(signal.SIGHUP, on_hangup)
    try:
        yield interrupts
    finally:
        signal.signal(signal.SIGINT, interrupt)
        signal.signal(signal.SIGHUP, hangup)


def _take(client: Client, step: Step) -> bool:
    """Returns whether the step is done. A failed task has printed its reason."""
    if step.kind == "password":
        _set_password(step)
        return True
    if step.kind == "notifications" and step.parameters["name"] in _proposal(client)["targets"]:
        print("The cluster has a target of this name already, which stays as it is.")
        return True
    before: Any = client.call("GET", _STATE) if step.kind == "name" else None
    answer = client.call("POST", step.path, step.parameters)
    if isinstance(answer, str) and answer.startswith("UPID:") and follow(client, answer, done="") != OK:
        return False
    if step.kind == "name":
        _wait_for_restart(client, before["daemon"])
    if step.kind == "notifications":
        _test_target(client, step.parameters["name"])
    return True


def _set_password(step: Step) -> None:
    ((form, value),) = step.parameters.items()
    command = ["/usr/sbin/chpasswd", *(["--encrypted"] if form == "hash" else [])]
    result = programs.run_blocking(command, None, f"root:{value}\n".encode())
    if result.status:
        reason = " ".join(result.errors.split())
        raise CommandFailure(f"root's password was not set ({reason}); try 'passwd root'")


def _wait_for_restart(client: Client, daemon: int) -> None:
    """pvedaemon restarts a moment after a renaming, which would end the next step's task."""
    deadline = time.monotonic() + RESTART_S
    while time.monotonic() < deadline:
        with suppress(DaemonSilent, CallRefused):
            if cast(Any, client.call("GET", _STATE))["daemon"] != daemon:
                return
        time.sleep(POLL_S)
    raise CommandFailure("pvedaemon did not restart under the new name; run 'systemctl restart pvedaemon'")


def _test_target(client: Client, name: str) -> None:
    try:
        client.call("POST", f"/cluster/notifications/targets/{quote(name)}/test")
    except CallRefused as refusal:
        print(
            f"WARN: the target is saved, but its test failed ({refusal}); repeat it with 'pvecm "
            f"notifications test {name}'",
            file=sys.stderr,
        )
