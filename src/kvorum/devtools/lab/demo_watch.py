"""Watches the demonstration's guest from outside: its serial console, its UDP echo and its HTTP page.

Each of these has its own thread, which only records what it sees and when (CLOCK_MONOTONIC). ``demo_figures``
computes the results afterwards.
"""

from __future__ import annotations

import itertools
import json
import select
import socket
import struct
import subprocess
import threading
import time
from collections.abc import Sequence
from types import TracebackType
from typing import Self

from kvorum.devtools.lab.client import Lab
from kvorum.devtools.lab.demo_figures import Chunk

ECHO_INTERVAL_S = 0.01
HTTP_INTERVAL_S = 0.5
HTTP_TIMEOUT_S = 5.0
STOP_TIMEOUT_S = 10.0

# This script runs in a node. It connects to the guest's serial socket as soon as the socket exists, and
# prints each chunk of output with a timestamp. On a migration's target, QEMU creates the socket long before
# the guest resumes, so no output is missed.
SERIAL_READER = """
import json, socket, sys, time
while True:
    try:
        with socket.socket(socket.AF_UNIX) as serial:
            serial.connect(sys.argv[1])
            while part := serial.recv(4096):
                print(json.dumps([time.monotonic(), part.hex()]), flush=True)
    except BrokenPipeError:
        break
    except OSError:
        pass
    time.sleep(0.02)
"""


class Watch:
    """A thread that runs during the ``with`` block. ``failure`` is the error that ended it early, if any."""

    def __init__(self) -> None:
        self._stop_event = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.failure = ""

    def watch(self) -> None:
        """Do the thread's work until ``_stop_event`` is set."""
        raise NotImplementedError

    def _run(self) -> None:
        try:
            self.watch()
        except Exception as error:
            self.failure = f"{type(self).__name__}: {error}"

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._stop_event.set()
        self.finish()
        self._thread.join(STOP_TIMEOUT_S)

    def finish(self) -> None:
        """Interrupt a blocking read, so that the thread can end."""


class SerialWatch(Watch):
    """Reads the guest's serial console on one node."""

    def __init__(self, lab: Lab, node: str, path: str) -> None:
        super().__init__()
        self._process = lab.popen(
            node,
            ["python3", "-u", "-c", SERIAL_READER, path],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
        )
        self.chunks: list[Chunk] = []

    def watch(self) -> None:
        """Record each chunk of serial output with its time."""
        assert self._process.stdout is not None
        for line in self._process.stdout:
            at_s, content = json.loads(line)
            self.chunks.append(Chunk(at_s, bytes.fromhex(content)))
        if not self._stop_event.is_set():
            raise RuntimeError("the reader of the serial console ended by itself")

    def finish(self) -> None:
        """End the process that reads the serial console on the node."""
        self._process.terminate()
        try:
            self._process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
        self._thread.join(STOP_TIMEOUT_S)
        if self._process.stdout is not None:
            self._process.stdout.close()


class EchoWatch(Watch):
    """Sends a packet to the guest's echo port every ``interval_s``, and records when answers arrive."""

    def __init__(self, lab: Lab, address: str, interval_s: float = ECHO_INTERVAL_S) -> None:
        super().__init__()
        self._interval_s = interval_s
        self._socket = lab.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._peer = (address, 7)
        self.arrivals: list[float] = []
        self._next_number = 0
        self._first_answered: int | None = None
        self.first_answer = threading.Event()

    @property
    def sent(self) -> int:
        """The number of packets sent, starting with the first one that the guest answered.

        Earlier packets don't count, because the guest was still booting.
        """
        return 0 if self._first_answered is None else self._next_number - self._first_answered

    def watch(self) -> None:
        """Send packets to the guest at fixed intervals, even if earlier packets are still unanswered."""
        self._socket.setblocking(False)
        due = time.monotonic()
        while not self._stop_event.is_set():
            try:
                self._socket.sendto(struct.pack("!Q", self._next_number), self._peer)
                self._next_number += 1
            except (BlockingIOError, OSError):
                pass  # no route or neighbour yet: the missing echo is itself a measurement
            due += self._interval_s
            while (remaining_s := due - time.monotonic()) > 0:
                if select.select([self._socket], [], [], remaining_s)[0]:
                    self._receive()
            if due < time.monotonic() - 1:
                due = time.monotonic()

    def _receive(self) -> None:
        try:
            (number,) = struct.unpack("!Q", self._socket.recv(64))
        except (OSError, struct.error):
            return
        if self._first_answered is None or number < self._first_answered:
            self._first_answered = number
        self.arrivals.append(time.monotonic())
        self.first_answer.set()

    def finish(self) -> None:
        """Close the socket after the thread has ended."""
        self._thread.join(STOP_TIMEOUT_S)
        self._socket.close()


class PageWatch(Watch):
    """Reads the guest's counter over HTTP twice a second."""

    def __init__(self, lab: Lab, address: str) -> None:
        super().__init__()
        self._lab = lab
        self._address = address
        self.answers: list[tuple[float, int]] = []
        self.first_answer = threading.Event()

    def watch(self) -> None:
        """Poll the guest's counter over HTTP and record each answer. Failed requests are not recorded."""
        while not self._stop_event.wait(HTTP_INTERVAL_S):
            try:
                page = self.fetch()
            except (OSError, ValueError):
                continue
            count = page.get("count")
            if isinstance(count, int):
                self.answers.append((time.monotonic(), count))
                self.first_answer.set()

    def fetch(self) -> dict[str, object]:
        """Send one request. Raises ``OSError`` or ``ValueError`` if there is no complete answer."""
        with self._lab.socket() as connection:
            connection.settimeout(HTTP_TIMEOUT_S)
            connection.connect((self._address, 80))
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            answer = b""
            while chunk := connection.recv(4096):
                answer += chunk
        page = json.loads(answer.partition(b"\r\n\r\n")[2])
        if not isinstance(page, dict):
            raise ValueError("the guest's answer is not an object")
        return page


def in_order(answers: Sequence[tuple[float, int]]) -> bool:
    """Returns whether the guest's counter never decreased. Each answer is a pair (time, counter)."""
    return all(after[1] >= before[1] for before, after in itertools.pairwise(answers))
