"""The host's ``kvorum`` command, with the subcommands ``lab``, ``serve``, ``ha`` and a node's commands.

The modules of ``serve`` and ``ha`` are imported only when those commands run.
"""

from __future__ import annotations

import importlib
import sys

import click

from kvorum.cli import subcommands
from kvorum.lab.commands import lab


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def main() -> None:
    """Kvorum: a virtualization cluster of Debian servers."""


@main.command(
    context_settings={"ignore_unknown_options": True, "help_option_names": []},
    add_help_option=False,
)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def serve(arguments: tuple[str, ...]) -> None:
    """Run one node in the foreground, without a cluster and without root."""
    module = importlib.import_module("kvorum.server.serve")
    sys.argv = ["kvorum serve", *arguments]
    sys.exit(module.main())


@main.command(
    context_settings={"ignore_unknown_options": True, "help_option_names": []},
    add_help_option=False,
)
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def ha(arguments: tuple[str, ...]) -> None:
    """Try high availability with simulated nodes."""
    module = importlib.import_module("kvorum.ha.simulate.command")
    module.ha(args=list(arguments), prog_name="kvorum ha")


def _node_command(program: str) -> click.Command:
    class Unparsed(click.Command):
        def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
            ctx.exit(subcommands.run(program, args))  # Click's parser would swallow a leading ``--``

    return Unparsed(program, help=f"Run {program} on this machine's node.")


main.add_command(lab)
for _program in subcommands.programs():
    main.add_command(_node_command(_program))
