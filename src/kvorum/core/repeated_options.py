"""Makes Click and argparse refuse an option that is given twice with different values, as ``qm`` does."""

from __future__ import annotations

import argparse
import copy

import click

_TWICE = "{} is given twice with different values; give it once"


class Command(click.Command):
    """A command that refuses such an option."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        # Click keeps only the last value. So a twin parses the words first, and collects all values.
        twin = copy.copy(self)
        twin.params = [copy.copy(each) for each in self.params]
        options = [each for each in twin.params if isinstance(each, click.Option) and not each.multiple]
        for option in options:
            option.multiple = True
        values, _, _ = twin.make_parser(ctx).parse_args([*args])
        for option in options:
            if len({*values.get(option.name or "", ())}) > 1:
                raise click.UsageError(_TWICE.format(option.opts[0]), ctx)
        return super().parse_args(ctx, args)


class Group(Command, click.Group):
    """A group that refuses such an option, and so do its commands."""

    command_class = Command


class Once(argparse.Action):
    """Stores an option's value, and refuses a second one that differs."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        found: argparse.Namespace,
        value: object,
        option: str | None = None,
    ) -> None:
        if vars(found).setdefault(f"_given_{self.dest}", value) != value:
            parser.error(_TWICE.format(option))
        setattr(found, self.dest, value)
