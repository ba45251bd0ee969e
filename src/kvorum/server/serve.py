"""Runs a single node in one process: the configuration store, pvedaemon and pveproxy.

The process does not need root.
"""

from __future__ import annotations

import argparse
import asyncio
import fcntl
import logging
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from pathlib import Path

from kvorum.api.access import GeneratedPassword, PamRealm, Realm, stored_password
from kvorum.core.errors import KvorumError
from kvorum.core.journal import log_to_stderr
from kvorum.core.paths import Paths, default_directory
from kvorum.core.repeated_options import Once
from kvorum.server import pvedaemon, pveproxy, sample_vm
from kvorum.server.daemon import allow_many_connections, plain_errors, wait_for_stop_signal
from kvorum.server.forward import PORT
from kvorum.server.listen import PortTaken
from kvorum.server.standalone import own_store


def parser() -> argparse.ArgumentParser:
    """Returns the parser for the command's options."""
    options = argparse.ArgumentParser(prog="kvorum serve", description=__doc__)
    options.register("action", None, Once)
    options.add_argument("--dir", type=Path, default=None, help="directory for all data")
    options.add_argument(
        "--port", type=_port, default=PORT, help="port of the web page (default: %(default)s)"
    )
    options.add_argument(
        "--address", default="127.0.0.1", help="address of the web page; '' for all addresses"
    )
    options.add_argument(
        "--pam", action="store_true", help="log in with the system's passwords (only as root)"
    )
    options.add_argument("--sample", action="store_true", help="run a small sample VM, if QEMU is installed")
    return options


def _port(text: str) -> int:
    if text.isdecimal() and 0 < int(text) < 65536:
        return int(text)
    raise argparse.ArgumentTypeError(f"'{text}' is not a port; use a number from 1 to 65535")


async def serve(
    directory: Path, port: int, address: str, realm: Realm, instructions: str, *, with_sample: bool = False
) -> None:
    """Run a single node until SIGTERM or SIGINT. The node keeps its data in ``directory``.

    Prints ``instructions`` once the node has started. Raises ``KvorumError`` if it can't start.
    """
    paths = Paths.under(directory)
    async with AsyncExitStack() as stack:
        store = await stack.enter_async_context(own_store(paths))
        services = await stack.enter_async_context(pvedaemon.running(store, paths, [realm], port))
        await stack.enter_async_context(pveproxy.running(store, paths, [realm], port, address))
        if with_sample:
            await stack.enter_async_context(sample_vm.running(services, paths.state))
        print(instructions, flush=True)  # noqa: T201  # the output of a command
        await wait_for_stop_signal()
    if running := sorted(int(file.stem) for file in paths.guests_run.glob("*.pid") if file.stem.isdecimal()):
        print(  # noqa: T201
            f"Still running: VM {', '.join(map(str, running))}. Start kvorum serve again to manage or stop "
            "these VMs.",
            flush=True,
        )


@contextmanager
def _lock_directory(directory: Path) -> Iterator[None]:
    """Create the directory and lock it. Raises ``KvorumError`` if that fails."""
    try:
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        descriptor = os.open(directory / "serve.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise KvorumError(
            f"Can't use '{directory}' ({os.strerror(error.errno or 0)}). Choose another directory with --dir."
        ) from None
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    except BlockingIOError:
        raise KvorumError(
            f"kvorum serve is already running in '{directory}'. For a second node, use --dir and --port."
        ) from None
    finally:
        os.close(descriptor)


def main(argv: Sequence[str] | None = None) -> int:
    """Run ``kvorum serve``; returns the exit status."""
    options = parser().parse_args(argv)
    directory = (options.dir or default_directory()).resolve()
    try:
        with _lock_directory(directory), plain_errors():
            _run(options, directory)
    except PortTaken as error:
        return _print_error(f"{error}. Choose another port with --port.")
    except KvorumError as error:
        return _print_error(str(error))
    return 0


def _print_error(message: str) -> int:
    print(f"kvorum serve: {message}", file=sys.stderr)  # noqa: T201
    return 1


def _run(options: argparse.Namespace, directory: Path) -> None:
    """Choose the login method, and serve until asked to stop."""
    paths = Paths.under(directory)
    realm: Realm
    if options.pam:
        if os.geteuid() != 0:
            raise KvorumError(
                "--pam needs root, because only root can check the system's passwords. Leave it out."
            )
        realm, password_hint = PamRealm(), "with the system's password"
    else:
        file = paths.state / "login-password"
        realm = GeneratedPassword(stored_password(file))
        password_hint = f"with the password {file.read_text(encoding='ascii').strip()} (saved in {file})"
    log_to_stderr(logging.WARNING if sys.stderr.isatty() else logging.INFO)
    allow_many_connections()
    host = options.address or "localhost"
    asyncio.run(
        serve(
            directory,
            options.port,
            options.address,
            realm,
            login_instructions(host, options.port, password_hint),
            with_sample=options.sample,
        )
    )


def login_instructions(host: str, port: int, password_hint: str) -> str:
    """Returns the login instructions that are printed at startup.

    ``password_hint`` is a phrase such as "with the system's password".
    """
    return (
        f"Open https://{f'[{host}]' if ':' in host else host}:{port} in a browser, and accept the "
        f"certificate.\nThen log in as root {password_hint}.\nTo end the node, press Ctrl-C."
    )


if __name__ == "__main__":
    sys.exit(main())
