"""Provides ``main``, the entry point of all commands. Each program, such as ``qm``, passes its own name.

Most commands send a single request to pvedaemon. The file ``commands.json`` maps these commands to API
methods (see the module ``table``).

The exit status is 0 for success, 255 for errors, and 130 after Ctrl-C. ``pvesh`` exits with 1 if the path
does not have the requested method.
"""

from __future__ import annotations

import errno
import io
import os
import stat
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TextIO

from kvorum.cli import guest_node, local, own_options, small_programs, usage
from kvorum.cli.arguments import PASSWORDS, PROMPT, ParsedArguments, Presentation, parse
from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CallRefused, CommandFailure, Ended, UsageFailure, did_you_mean
from kvorum.cli.file_parameters import resolve_files
from kvorum.cli.table import Entry, MethodEntry, Table
from kvorum.core.errors import KvorumError
from kvorum.core.paths import node_paths


def main(prog: str | None = None, argv: Sequence[str] | None = None, parent: str = "") -> int:
    """Run the command ``prog`` (by default the name of the process); returns its exit status.

    ``parent`` is the word that the user typed before the command's name, as in ``kvorum qm``.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:  # the caller has closed it, so a socket would get its descriptor
            setattr(sys, name, Path(os.devnull).open(mode))  # noqa: SIM115
    program = prog or Path(sys.argv[0]).name
    words = list(sys.argv[1:] if argv is None else argv)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="replace")  # for characters that the terminal's encoding lacks
    command = _Run(program, words, parent)
    try:
        return command.run()
    except UsageFailure as failure:
        print(failure, file=sys.stderr)
        print(
            usage.as_typed(_usage_after(program, failure.command), program, parent), file=sys.stderr, end=""
        )
        return failure.exit_status
    except Ended as end:
        return end.status
    except CommandFailure as failure:
        print(failure, file=sys.stderr)
        return failure.exit_status
    except KvorumError as error:
        print(error, file=sys.stderr)
        return CommandFailure.exit_status
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        if not command.started_task:
            return 0  # as in ``qm list | head``
        print("the output is incomplete: its pipe was closed; a running task continues", file=sys.stderr)
        return CommandFailure.exit_status
    except KeyboardInterrupt:
        return 130
    except OSError as error:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EFBIG):
            raise
        print(f"can't write the output: {error.strerror}", file=sys.stderr)
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # discards the buffered output
        return CommandFailure.exit_status


def local_node() -> str:
    """Returns this node's name: the host name without its domain."""
    return os.uname().nodename.partition(".")[0]


def _usage_after(program: str, command_name: str) -> str:
    """Returns the usage text to print after the message about an invalid command line."""
    if program in small_programs.USAGE:
        return small_programs.USAGE[program]
    if program == "pvesh":
        from kvorum.cli.pvesh import USAGE

        return USAGE
    table = Table.load()
    if command_name in table.names(program):
        return usage.synopsis(table.entry(program, command_name)) + "\n"
    if command_name:
        return usage.program_help(table, program, f"{command_name} ")
    return _overview(table, program, sys.stderr)


def _overview(table: Table, program: str, stream: TextIO) -> str:
    """Returns a program's list of commands. A terminal gets the everyday ones first."""
    from kvorum.cli import everyday

    if stream.isatty() and program in everyday.COMMANDS:
        return everyday.overview(table, program)
    return usage.program_help(table, program)


class _Run:
    """Runs one command line."""

    def __init__(self, program: str, words: list[str], parent: str) -> None:
        self._parent = parent
        self._program = program
        self._words = words
        self.started_task = False
        self.was_interrupted = False

    def run(self) -> int:
        words = self._words
        if self._program in small_programs.USAGE:
            if {"help", "--help", "-h"} & set(words):
                self._print_usage(small_programs.USAGE[self._program])
            else:
                client = Client(node_paths().daemon_socket)
                print(small_programs.PROGRAMS[self._program](words, client, local_node()), end="")
            return 0
        table = Table.load() if self._program != "pvesh" else None
        if table is not None and table.is_command(self._program):
            return self._help([]) if words[:1] == ["help"] else self._command(table)
        if not words:
            raise UsageFailure("ERROR: no command specified")
        if words[0] in ("help", "--help", "-h", "-?"):
            return self._help(words[1:])
        if table is None:
            return self._pvesh(words[0], words[1:])
        return self._command(table)

    def _print_usage(self, text: str) -> None:
        print(usage.as_typed(text, self._program, self._parent), end="")

    def _help(self, words: list[str]) -> int:
        """Print the help for ``help``, ``help COMMAND`` and ``--help``."""
        verbose = bool({"--verbose", "-verbose"} & set(words))
        words = [
            word for word in words if not word.startswith("-") and word not in ("0", "1", "true", "false")
        ]
        if self._program == "pvesh":
            from kvorum.cli.pvesh import USAGE

            self._print_usage(USAGE)
            return 0
        table = Table.load()
        if words:
            try:
                text = usage.command_help(table.find(self._program, words)[0])
            except UsageFailure as failure:
                if not failure.command:
                    raise
                text = usage.program_help(table, self._program, f"{failure.command} ", verbose=verbose)
        elif verbose:
            text = usage.program_help(table, self._program, verbose=True)
        else:
            text = _overview(table, self._program, sys.stdout)
        self._print_usage(text)
        return 0

    def _command(self, table: Table) -> int:
        """Look up the command in the table, parse its arguments, and run it."""
        entry, rest = table.find(self._program, self._words)
        if (entry.program, entry.name) == ("pct", "exec"):
            from kvorum.cli.containers import with_dashes

            rest = with_dashes(rest)
        before_dashes = rest[: rest.index("--")] if "--" in rest else rest
        if {"--help", "-h", "-help"} & set(before_dashes):
            self._print_usage(usage.command_help(entry))
            return 0
        parsed = parse(entry, rest, {"node": guest_node.NOT_GIVEN})
        if entry.method.verb != local.VERB:
            parsed.parameters = resolve_files(self._program, parsed.parameters)
        client = Client(node_paths().daemon_socket)
        requests = guest_node.requests(client, entry, parsed.parameters, local_node())
        status = 0
        for parsed.parameters in requests:
            try:
                status = self._request(table, entry, parsed) or status
            except CallRefused as refusal:
                if len(requests) == 1:
                    raise
                print(refusal, file=sys.stderr)  # the other nodes still make their backups
                status = refusal.exit_status
            if self.was_interrupted:
                break
        return status

    def _request(self, table: Table, entry: Entry, parsed: ParsedArguments) -> int:
        """Run a command on the node that its parameters name."""
        if entry.method.verb == local.VERB:
            print(local.text(entry.method.path, parsed.parameters), end="")
            return 0
        for name in (name for name in PASSWORDS if parsed.parameters.get(name) == PROMPT):
            from kvorum.cli.ask import typed_password

            parsed.parameters[name] = typed_password(name)
        entry = own_options.converted(table, entry, parsed)
        if (entry.program, entry.name.partition(" ")[0]) == ("pvecm", "upgrade"):
            from kvorum.cli import cluster_update

            client = Client(node_paths().daemon_socket)
            if (status := cluster_update.run(client, entry.name, parsed.parameters)) is not None:
                return status
        if entry.output == "timeline":
            return self._timeline(entry, parsed.parameters, parsed.presentation)
        if parsed.parameters.get("archive") == "-":
            from kvorum.cli import backup_pipe

            with backup_pipe.read_backup(parsed.parameters) as parameters:
                return self._call(entry, parameters, parsed.presentation)
        if self._program == "vzdump" and parsed.parameters.get("stdout") == "1":
            from kvorum.cli import backup_pipe

            return backup_pipe.write_backup(
                parsed.parameters,
                lambda p: self._call(entry, dict(p), parsed.presentation, log_stream=sys.stderr),
            )
        return self._call(entry, parsed.parameters, parsed.presentation)

    def _call(
        self,
        entry: Entry,
        parameters: dict[str, str | list[str]],
        presentation: Presentation,
        log_stream: TextIO | None = None,
    ) -> int:
        """Call the command's method and show its answer. The log of a task goes to ``log_stream``."""
        client = Client(node_paths().daemon_socket)
        if self._program == "pveupgrade":
            from kvorum.cli.upgrade_question import confirm_upgrade

            confirm_upgrade(client, str(parameters["node"]))
        if (entry.program, entry.name) == ("pvecm", "selftest") and sys.stdin.isatty():
            from kvorum.cli.selftest_question import confirmation

            parameters |= confirmation(client, parameters)
        if entry.method.affects and sys.stdin.isatty():
            from kvorum.cli import dependents

            if dependents.is_typed():
                dependents.confirm(client, entry.method, parameters)
        if any(parameter.ask or parameter.confirm for parameter in entry.method.parameters.values()):
            from kvorum.cli.ask import confirmed_values, missing_answers

            parameters |= confirmed_values(entry.method, parameters, client)
            parameters |= missing_answers(entry.method, parameters)
        escape = str(parameters.pop("escape", "")) if entry.output == "console" else ""
        path, remaining = fill(entry.method, parameters)
        answer = client.call(entry.method.verb, path, remaining)
        if entry.output == "console":
            from kvorum.cli import console

            return console.attach_console(client.path, path, answer, escape)
        return self._finish(
            client, entry, answer, presentation._replace(columns=entry.method.columns), log_stream
        )

    def _timeline(
        self, entry: Entry, parameters: dict[str, str | list[str]], presentation: Presentation
    ) -> int:
        """List a guest's timeline, or follow the tasks of an action."""
        from kvorum.cli import timeline

        options = {name: str(value) for name, value in parameters.items()}
        if not (action := timeline.action_of(options)):
            parameters.pop("yes", None)
            return self._call(entry, parameters, presentation)
        client = Client(node_paths().daemon_socket)
        task = entry._replace(method=entry.method._replace(task=True))
        for call in timeline.prepare(client, action, options):
            if (upid := client.call(*call)) and (status := self._finish(client, task, upid, presentation)):
                return status
        return 0

    def _pvesh(self, command: str, words: list[str]) -> int:
        from kvorum.cli import pvesh

        table, client = Table.load(), Client(node_paths().daemon_socket)
        matches = [name for name in (*pvesh.VERBS, "ls", "usage") if name.startswith(command)]
        if len(matches) != 1:
            raise UsageFailure(
                f"unknown command 'pvesh {command}'{did_you_mean(command, pvesh.VERBS, 'pvesh ')}"
            )
        if matches[0] == "usage":
            print(pvesh.usage(table, words), end="")
            return 0
        if matches[0] == "ls":
            print(pvesh.listing(table, client, words[0] if words else "/"), end="")
            return 0
        method, answer, presentation = pvesh.call(table, client, matches[0], words, local_node())
        return self._finish(client, Entry("pvesh", matches[0], method), answer, presentation)

    def _finish(
        self,
        client: Client,
        entry: Entry,
        answer: object,
        presentation: Presentation,
        log_stream: TextIO | None = None,
    ) -> int:
        """Follow the task that was started, or print the result."""
        if entry.method.task and isinstance(answer, str) and answer.startswith("UPID:"):
            from kvorum.cli.follow import FAILED, follow

            self.started_task = True
            if self._program != "pvesh" or presentation.format == "text":
                status = follow(
                    client,
                    answer,
                    quiet=presentation.quiet,
                    verbose=presentation.verbose,
                    log_stream=log_stream,
                    on_interrupt=lambda: setattr(self, "was_interrupted", True),
                )
                if status == FAILED and self._program == "pct":
                    from kvorum.cli.containers import quote_crash

                    quote_crash(client, answer)
                return status
            # Programs read the answer from stdout, so the task's lines go to stderr.
            from kvorum.cli.output import render

            print(render(entry, answer, presentation), end="", flush=True)
            return follow(
                client, answer, quiet=presentation.quiet, verbose=presentation.verbose, log_stream=sys.stderr
            )
        if not presentation.quiet:
            from kvorum.cli.output import render, result_warnings

            if entry.method.path == "/kvorum/cluster/settings/key":
                _make_output_private()
            encoding = (sys.stdout.encoding or "").lower().replace("-", "")
            print(render(entry, answer, presentation._replace(box=encoding == "utf8")), end="", flush=True)
            for warning in result_warnings(entry, answer):
                print(warning, file=sys.stderr)
            for warning in client.warnings:
                print(f"WARN: {warning}", file=sys.stderr)
        if entry.method.verb == "POST" and entry.method.path.startswith("/cluster/ha/resources/"):
            from kvorum.cli.output.ha import check_move

            check_move(answer)
        return 0


def _make_output_private() -> None:
    """If the output goes to a regular file, let only its owner read it."""
    try:
        if stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
            os.fchmod(sys.stdout.fileno(), 0o600)
    except io.UnsupportedOperation:
        pass  # the output is no file
    except OSError as error:  # such as on a USB stick with FAT
        print(f"WARN: can't make the file private ({error.strerror}); keep it from others", file=sys.stderr)


def fill(
    method: MethodEntry, parameters: dict[str, str | list[str]]
) -> tuple[str, dict[str, str | list[str]]]:
    """Fill the placeholders in ``method.path``. Returns the filled path and the unused parameters.

    If the parameter ``storage`` is missing, it is taken from the parameter ``volume`` (``STORAGE:NAME``).
    Raises ``UsageFailure`` if a placeholder has no value.
    """
    remaining, parts = dict(parameters), []
    if "{storage}" in method.path and isinstance(volume := remaining.get("volume"), str) and ":" in volume:
        remaining.setdefault("storage", volume.partition(":")[0])
    for part in method.path.split("/")[1:]:
        if part.startswith("{"):
            value = remaining.pop(part[1:-1], None)
            if not isinstance(value, str) or not value:
                raise UsageFailure(f"400 Parameter verification failed.\n{part[1:-1]}: property is missing")
            part = quote(value)
        parts.append(part)
    return "/" + "/".join(parts), remaining


if __name__ == "__main__":
    sys.exit(main())
