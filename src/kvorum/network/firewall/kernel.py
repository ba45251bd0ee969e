"""Runs nft(8), and keeps what must work without pvedaemon: the node's rules for a boot, and the stop switch.

All methods block, and raise ``KvorumError``.
"""

from __future__ import annotations

import contextlib
import fcntl
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from kvorum.core import durable, programs
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.network.firewall import netfilter, nft

NFT = "/usr/sbin/nft"
DEADLINE_S = 60.0
TABLES = (nft.NODE_TABLE, nft.GUEST_TABLE)
_SETTINGS = Path("/proc/sys/net/netfilter")


class Kernel:
    """This node's packet filter."""

    def __init__(self, paths: Paths) -> None:
        self._saved = paths.state / "firewall" / "node.nft"
        self._stopped = paths.state / "firewall" / "stopped"
        self._run = paths.run.with_name("kvorum-firewall")
        self._stopped_now = self._run / "stopped"
        """Tells a start by hand from a boot, and works on a full disk."""

    @property
    def is_stopped(self) -> bool:
        """Whether an administrator has stopped the firewall on this node."""
        return self._stopped.exists() or self._stopped_now.exists()

    def load(self, script: str) -> dict[str, int] | None:
        """Run a script as one transaction, and return ``handles``. Returns None during a stop."""
        with self._locked():
            if self.is_stopped:
                return None
            run_nft("--file", "-", script=script)
            return self.handles()

    def handles(self) -> dict[str, int]:
        """Returns the number of each of Kvorum's tables. A table that is made anew gets another one."""
        with _errors():
            found = {table: netfilter.table_handle(*table.split()) for table in TABLES}
        return {table: handle for table, handle in found.items() if handle is not None}

    def save(self, script: str) -> None:
        """Keep the script that a boot loads. "" loads nothing."""
        with _errors():
            if script:
                durable.write(self._saved, script.encode())
            else:
                durable.remove(self._saved)

    def stop(self) -> None:
        """Remove the tables, and keep them away until ``start``, also after a reboot."""
        with self._locked():
            self._stopped_now.touch()
            run_nft(
                "--file", "-", script="".join(f"{line}\n" for name in TABLES for line in nft.removal(name))
            )
            with contextlib.suppress(OSError):  # then it holds until the reboot
                durable.write(self._stopped, b"")

    def start(self, *, is_unit: bool = False) -> None:
        """End a stop, and load the saved rules. The unit's first start after a boot does not end a stop."""
        with self._locked():
            if is_unit and self._stopped.exists() and not self._stopped_now.exists():
                self._stopped_now.touch()
                return
            durable.remove(self._stopped)
            self._stopped_now.unlink(missing_ok=True)
            if self._saved.exists() and nft.NODE_TABLE not in self.handles():
                run_nft("--file", str(self._saved))

    def check(self, script: str) -> None:
        """Raise the error with which ``load`` would fail. This changes nothing."""
        run_nft("--check", "--file", "-", script=script)

    def filters_bridges(self) -> bool:
        """Returns whether the kernel can track the connections on a bridge."""
        try:
            self.check(nft.PROBE)
        except KvorumError:
            return False
        return True

    def counters(self, table: str, chain: str) -> dict[str, tuple[int, int]]:
        """Returns the packets and bytes that a chain's rules have decided, by the rules' comments."""
        packets, octets = Counter[str](), Counter[str]()
        with _errors():
            for comment, counted_packets, counted_octets in netfilter.counters(table, chain):
                packets[comment] += counted_packets
                octets[comment] += counted_octets
        return {comment: (packets[comment], octets[comment]) for comment in packets}

    def set(self, name: str, value: int) -> None:
        """Change a setting of the connection tracking, such as ``nf_conntrack_max``."""
        with _errors():
            (_SETTINGS / name).write_text(f"{value}\n")

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        with _errors():
            self._run.mkdir(mode=0o700, parents=True, exist_ok=True)
            with (self._run / "lock").open("w") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                yield


@contextlib.contextmanager
def _errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise KvorumError(f"can't use '{error.filename or 'nftables'}': {error.strerror}") from error


def run_nft(*words: str, script: str = "") -> str:
    """Run nft, and return its output."""
    with _errors():
        try:
            result = programs.run_blocking([NFT, *words], DEADLINE_S, script.encode())
        except TimeoutError:
            raise KvorumError(f"nft did not end within {DEADLINE_S:g} s") from None
    if result.status:
        cause, rule = [*result.errors.splitlines(), "", ""][:2]
        raise KvorumError(
            f"nft: {cause.partition('Error: ')[2] or cause}{f' ({rule[:200]})' if rule else ''}"
        )
    return result.output
