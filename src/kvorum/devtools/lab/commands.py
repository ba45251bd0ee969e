"""The commands of ``kvorum lab``. They call ``kvorum.devtools.lab.Lab`` and print the results."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from functools import wraps
from pathlib import Path
from typing import NoReturn

import click

from kvorum.core.errors import KvorumError
from kvorum.core.repeated_options import Group
from kvorum.devtools.lab import needs, plan
from kvorum.devtools.lab.client import Lab


def _report_errors[**P](command: Callable[P, None]) -> Callable[P, None]:
    """Decorate a command, so that it prints an error of the lab as one sentence instead of a traceback."""

    @wraps(command)
    def wrapper(*args: P.args, **kwargs: P.kwargs) -> None:
        try:
            command(*args, **kwargs)
        except (KvorumError, ValueError) as error:
            raise click.ClickException(str(error)) from error

    return wrapper


@click.group(cls=Group)
@click.option(
    "--dir",
    "directory",
    type=click.Path(path_type=Path, file_okay=False),
    help=(
        "The directory of the lab (also KVORUM_LAB_DIR), instead of /run/kvorum-lab and /var/lib/kvorum-lab."
    ),
)
@click.pass_context
def lab(context: click.Context, directory: Path | None) -> None:
    """Run a real cluster on this machine: Debian nodes under systemd-nspawn, with simulated faults."""
    context.obj = Lab(directory)


@lab.command()
@click.option(
    "--nodes", type=int, help="The number of nodes (n1, n2, …): 3, or 0 in a lab with test servers."
)
@click.option(
    "--plain",
    default=0,
    show_default=True,
    help="The number of Debian machines without Kvorum (p1, …), such as for a QDevice.",
)
@click.option(
    "--servers", default=0, help="The number of test servers (s1, …): whole emulated machines with KVM."
)
@click.option("--fresh", default=0, help="The number of test servers without Kvorum (d1, …).")
@click.option("--static", is_flag=True, help="Give the test servers static addresses instead of DHCP.")
@click.option(
    "--lossy",
    is_flag=True,
    help="Make `cut` discard the writes to /var/lib/pve-cluster that were not synced.",
)
@click.option(
    "--deb", default="auto", help="The .deb to install: a path, 'none', or the newest in dist/ (default)."
)
@click.option(
    "--root",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    help="A Debian root file system to boot from, instead of the cached one.",
)
@click.option(
    "--page-port", default=8006, show_default=True, help="The web page's port on 127.0.0.1; 0 for none."
)
@click.pass_obj
@_report_errors
def up(
    client: Lab,
    nodes: int | None,
    plain: int,
    servers: int,
    fresh: int,
    static: bool,
    lossy: bool,
    deb: str,
    root: Path | None,
    page_port: int,
) -> None:
    """Create and boot a new lab."""
    if nodes is None:
        nodes = 0 if servers or fresh else 3
    lab_plan = plan.Plan(nodes, plain, lossy, servers, fresh, static)
    if obstacle := needs.missing(needs.inspect_host()):
        raise click.ClickException(obstacle)
    if client.is_up():
        raise click.ClickException(
            "The lab is already up. See `kvorum lab status`, or stop it with `kvorum lab down`."
        )
    if root and (servers or fresh):
        raise click.ClickException("Test servers can't boot from --root. Leave that option out.")
    package = None if root else find_deb(deb)
    if deb == "auto" and not (package or root) and (nodes or servers):
        raise click.ClickException(
            "There is no package in dist/. Run `make deb` in the checkout, name a package with --deb, or use "
            "--deb none for nodes without Kvorum."
        )
    if package and deb == "auto" and (warning := outdated_warning(package)):
        click.echo(warning, err=True)
    roots = {"node": root, "plain": root} if root else cached_roots(lab_plan, package)
    if servers or fresh:
        click.echo("booting the test servers, which takes some minutes", err=True)
    client.up(lab_plan, roots, page_port if page_port and (package or root) else None)
    if package:
        note_package(client.places, package)
    _print_status(client.status())


def find_deb(choice: str) -> Path | None:
    """Returns the package file that the option ``--deb`` selects, or ``None``.

    ``choice`` is a path, ``none``, or ``auto``. ``auto`` selects the newest package in dist/, if there is
    one.
    """
    if choice == "none":
        return None
    if choice == "auto":
        packages = sorted(Path("dist").glob("kvorum_*.deb"), key=lambda path: path.stat().st_mtime)
        return packages[-1] if packages else None
    path = Path(choice)
    if not path.is_file():
        raise ValueError(f"there is no package '{path}'; build it with `make deb`, or use --deb none")
    return path


def outdated_warning(package: Path) -> str | None:
    """Returns a warning if a source file in the current folder has changed since ``package`` was built."""
    built = package.stat().st_mtime
    for path in (*Path("src/kvorum").rglob("*"), *Path("ui/src").rglob("*"), *Path("packaging").rglob("*")):
        if "__pycache__" not in path.parts and path.is_file() and path.stat().st_mtime > built:
            return (
                f"Warning: {package} is older than {path}, so the nodes won't have your latest changes. "
                "To get them, run `kvorum lab down` and `make deb`, and start the lab again."
            )
    return None


def note_package(places: plan.Places, package: Path) -> None:
    """Record which build of a package the nodes of a new lab have."""
    places.package.write_text(json.dumps([str(package.resolve()), _checksum(package)]))


def replaced_warning(places: plan.Places) -> str | None:
    """Returns a warning if the nodes' package has been built anew since the lab started."""
    try:
        path, checksum = json.loads(places.package.read_text())
        if _checksum(Path(path)) == checksum:
            return None
    except (OSError, ValueError):  # the lab has no package, or its file is gone
        return None
    return (
        f"Warning: the nodes have an earlier build of {path}. To get the new one, run `kvorum lab down`, and "
        "start the lab again."
    )


def _checksum(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def cached_roots(lab_plan: plan.Plan, deb: Path | None) -> dict[str, Path]:
    """Returns a root file system for each kind of machine in ``lab_plan``, and builds it if needed."""
    from kvorum.devtools.lab.rootfs import cached_root, dependencies
    from kvorum.devtools.lab.server import setup

    roots = {}
    if lab_plan.nodes or lab_plan.servers or lab_plan.fresh:
        roots["node"] = cached_root("node", plan.PACKAGES, deb, offered=plan.OFFERED)
    if lab_plan.plain:
        roots["plain"] = cached_root("plain", plan.PLAIN_PACKAGES, offered=plan.PLAIN_OFFERED)
    options = setup.BOOTSTRAP_OPTIONS
    if lab_plan.servers:
        roots["server"] = cached_root("server", setup.PACKAGES, deb, offered=setup.OFFERED, options=options)
    if lab_plan.fresh:
        offered = (*setup.FRESH_OFFERED, *(dependencies(deb) if deb else ()))
        roots["fresh"] = cached_root("fresh", setup.PACKAGES, offered=offered, options=options)
    return roots


@lab.command()
@click.pass_obj
@_report_errors
def down(client: Lab) -> None:
    """Stop the lab and delete the disks of its machines."""
    click.echo("The lab is down." if client.down() else "There is no lab.")


@lab.command()
@click.option("--json", "as_json", is_flag=True, help="Print the status as JSON.")
@click.pass_obj
@_report_errors
def status(client: Lab, as_json: bool) -> None:
    """Show the machines, the active faults, root's password and the web page's address."""
    lab_status = client.status()
    if as_json:
        click.echo(json.dumps(lab_status, indent=2))
    else:
        _print_status(lab_status)
        if warning := replaced_warning(client.places):
            click.echo(warning, err=True)


def _print_status(lab_status: dict[str, object]) -> None:
    machines = lab_status["machines"]
    faults = lab_status["faults"]
    assert isinstance(machines, list) and isinstance(faults, list)
    for machine in machines:
        addresses = "  ".join(machine["addresses"])
        click.echo(f"{machine['name']:<5} {machine['kind']:<6} {machine['state']:<8} {addresses}")
    for fault in faults:
        click.echo(f"fault: {fault}")
    if lab_status["page"]:
        click.echo(f"page:  {lab_status['page']}  (root, realm pam)")
    click.echo(f"root's password: {lab_status['password']}")


_COMMAND_FOLLOWS = {"allow_interspersed_args": False}
"""The settings that stop Click from parsing the words after the machine's name, even ``-h``.

Those words are meant for another program.
"""


def _strip_double_dash(words: tuple[str, ...]) -> tuple[str, ...]:
    return words[1:] if words[:1] == ("--",) else words


@lab.command("exec", context_settings=_COMMAND_FOLLOWS)
@click.argument("machine")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@click.pass_obj
@_report_errors
def exec_(client: Lab, machine: str, command: tuple[str, ...]) -> None:
    """Run COMMAND in MACHINE.

    To run one of this host's programs in the lab's network, give `switch` as MACHINE. In a test server, the
    command needs no network. It gets no input there, and its output appears when it has ended.
    """
    argv = _strip_double_dash(command)
    if not argv:
        raise click.UsageError("Missing argument 'COMMAND...'.")
    if client.server(machine):
        _exec_in_server(client, machine, argv)
    sys.exit(_wait(client.popen(machine, argv)))


def _exec_in_server(client: Lab, server: str, argv: Sequence[str]) -> NoReturn:
    result = client.exec(server, argv, timeout_s=plan.SERVER_BOOT_S)
    sys.stdout.write(result.stdout)
    sys.stderr.write(result.stderr)
    sys.exit(result.returncode if result.returncode >= 0 else 128 - result.returncode)


@lab.command()
@click.argument("machine")
@click.pass_obj
@_report_errors
def shell(client: Lab, machine: str) -> None:
    """Open a root shell in MACHINE."""
    sys.exit(_wait(client.popen(machine, ["/bin/bash", "-l"])))


def _wait(process: subprocess.Popen[bytes]) -> int:
    while True:
        try:
            code = process.wait()
        except KeyboardInterrupt:  # the command got the Ctrl-C too, so wait for its exit status
            continue
        return code if code >= 0 else 128 - code


@lab.command(context_settings=_COMMAND_FOLLOWS)
@click.argument("machine")
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
@click.pass_obj
@_report_errors
def log(client: Lab, machine: str, arguments: tuple[str, ...]) -> None:
    """Show the journal of MACHINE. ARGUMENTS are for journalctl (-u pvedaemon -f).

    This works even if the machine is off, except for a test server.
    """
    if client.server(machine):
        _exec_in_server(client, machine, ["journalctl", "--no-pager", *_strip_double_dash(arguments)])
    argv = [*client.journal_argv(machine), *_strip_double_dash(arguments)]
    sys.stdout.flush()
    os.execvp(argv[0], argv)  # noqa: S606 (an argument list, no shell)


@lab.command()
@click.argument("machine")
@click.pass_obj
@_report_errors
def cut(client: Lab, machine: str) -> None:
    """Cut the power of MACHINE."""
    client.cut(machine)


@lab.command()
@click.argument("machine")
@click.pass_obj
@_report_errors
def power(client: Lab, machine: str) -> None:
    """Switch MACHINE on again. It keeps its disks."""
    client.power(machine)


@lab.command()
@click.argument("machine")
@click.pass_obj
@_report_errors
def freeze(client: Lab, machine: str) -> None:
    """Pause all processes of MACHINE."""
    client.freeze(machine)


@lab.command()
@click.argument("machine")
@click.pass_obj
@_report_errors
def thaw(client: Lab, machine: str) -> None:
    """Continue a frozen MACHINE."""
    client.thaw(machine)


@lab.command()
@click.argument("sides")
@click.option("--link", type=click.IntRange(0, 1), help="Only partition this Corosync link.")
@click.pass_obj
@_report_errors
def partition(client: Lab, sides: str, link: int | None) -> None:
    """Cut the network between machines. Earlier cuts stay in effect.

    If SIDES is 'n1,n2|n3', n1 and n2 are cut off from n3. 'n1>n3' blocks only the packets from n1 to n3.
    """
    client.partition(sides, link)


@lab.command()
@click.argument("percent", type=float)
@click.option("--link", type=click.IntRange(0, 1), help="Only drop packets on this Corosync link.")
@click.pass_obj
@_report_errors
def loss(client: Lab, percent: float, link: int | None) -> None:
    """Drop PERCENT of all frames between machines."""
    client.loss(percent, link)


@lab.command()
@click.pass_obj
@_report_errors
def heal(client: Lab) -> None:
    """End all network partitions and packet loss."""
    client.heal()


@lab.command(context_settings={"ignore_unknown_options": True})
@click.argument("machine")
@click.argument("seconds", type=float)
@click.pass_obj
@_report_errors
def clock(client: Lab, machine: str, seconds: float) -> None:
    """Shift the clock of MACHINE's Kvorum daemons by SECONDS (0 resets it).

    This restarts pve-cluster, pvedaemon, pveproxy, pve-ha-crm and pve-ha-lrm with libfaketime. All other
    programs keep the host's time, because the machines share the host's kernel.
    """
    client.clock(machine, seconds)


_PASS_THROUGH = {"ignore_unknown_options": True, "help_option_names": []}


@lab.command(context_settings=_PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def image(arguments: tuple[str, ...]) -> None:
    """Create the disk image of the test guest and print its path."""
    from kvorum.devtools.lab.image import main

    sys.exit(main(arguments))


@lab.command(context_settings=_PASS_THROUGH, add_help_option=False)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
@click.pass_obj
def demo(client: Lab, arguments: tuple[str, ...]) -> None:
    """Migrate a guest to each node of the running lab, and show that no data is lost."""
    from kvorum.devtools.lab.demo import main

    sys.exit(main(arguments, client))
