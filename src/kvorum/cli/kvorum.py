"""The command ``kvorum``: ``serve``, a node's commands, and the developers' tools ``lab`` and ``ha``.

The Debian package has no ``devtools``, so ``lab`` and ``ha`` exist only in a clone or after ``pip install``.
"""

from __future__ import annotations

import importlib
import importlib.util
import pkgutil
import sys

import click

from kvorum.cli import subcommands

_DEVTOOLS = {"lab": "kvorum.devtools.lab.commands:lab", "ha": "kvorum.devtools.ha_simulator.command:ha"}


class _Commands(click.Group):
    """Imports a developers' tool only when its command is needed."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted([*self.commands, *_devtools()])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in _DEVTOOLS:
            return super().get_command(ctx, cmd_name)
        if cmd_name not in _devtools():
            ctx.fail(
                f"the Debian package has no 'kvorum {cmd_name}'; run it in a clone of Kvorum's repository"
            )
        command: click.Command = pkgutil.resolve_name(_DEVTOOLS[cmd_name])
        return command


def _devtools() -> list[str]:
    return list(_DEVTOOLS) if importlib.util.find_spec("kvorum.devtools") else []


@click.group(cls=_Commands, context_settings={"help_option_names": ["-h", "--help"]})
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


def _node_command(program: str) -> click.Command:
    class Unparsed(click.Command):
        def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
            ctx.exit(subcommands.run(program, args))  # Click's parser would swallow a leading ``--``

    return Unparsed(program, help=f"Run {program} on this machine's node.")


for _program in subcommands.programs():
    main.add_command(_node_command(_program))
