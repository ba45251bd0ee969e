"""Models one node in the HA simulator, with its daemons, watchdog and guests."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from kvorum.ha.agent import Agent
from kvorum.ha.model import Mode, Resource, Result


@dataclass
class Machine:
    """A simulated node."""

    name: str
    power: bool
    network: bool
    crm: bool = False
    agent: Agent | None = None
    running: set[str] = field(default_factory=set)
    member_until: float = 0.0
    """The last time at which the node was in the partition that has the majority."""
    lrm_exited: bool = False
    """Whether the node's LRM has exited cleanly, with no guest still running."""
    restarted: bool = False
    """Whether the node was switched on after the HA manager had begun to fence it."""
    readable: bool = True
    consistent: bool = True
    mode: Mode = Mode.ACTIVE
    """The last mode that the node's LRM reported."""
    results: Mapping[str, Result] = field(default_factory=dict)

    def switch_on(self) -> None:
        """Switch the power on. The CRM and the LRM start, and the network works."""
        if not self.power or self.agent is None:
            self.crm, self.agent = True, Agent(self.name)
            self.restarted, self.lrm_exited = True, False
        self.power = self.network = self.readable = self.consistent = True

    def switch_off(self) -> None:
        """Cut the power."""
        self.power = self.network = self.crm = False
        self.agent = None
        self.running.clear()


class Failures:
    """Injects failures into the actions on test resources, whose ids begin with ``fa:``.

    The digits of the id say what fails:

    - The second digit is the number of starts that fail before one succeeds.
    - The third digit is the number of moves that fail before one succeeds.
    - If the fourth digit is not 0, every stop fails.
    - If the sixth digit is not 0, actions fail only on nodes whose name ends with that digit.

    For example, ``fa:120`` fails to start twice, and starts on the third attempt.
    """

    def __init__(self) -> None:
        self._counts = Counter[tuple[str, str]]()

    def happens(self, resource: Resource, action: str, node: str) -> bool:
        """Returns whether the action fails this time."""
        if not resource.sid.startswith("fa:"):
            return False
        digits = [int(digit) for digit in resource.sid.removeprefix("fa:").ljust(6, "0")]
        if digits[5] and not node.endswith(str(digits[5])):
            return False
        if action == "stop":
            return digits[3] != 0
        self._counts[resource.sid, action] += 1
        if self._counts[resource.sid, action] <= digits[1 if action == "start" else 2]:
            return True
        del self._counts[resource.sid, action]
        return False
