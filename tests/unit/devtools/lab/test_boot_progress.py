"""Tests how long the lab waits for a boot, and its sentence about a failed one."""

from collections.abc import Callable

import pytest

from kvorum.devtools.lab.boot_progress import Sample, failure, latest_progress, reason_to_give_up


@pytest.mark.parametrize(
    ("machine", "ending"),
    [
        (lambda t: (min(t, 5), 100), (65, "it made no progress for 60 s")),
        (lambda t: (min(t, 5) + t * 0.011, 100), (65, "it made no progress for 60 s")),
        (lambda t: (min(t, 300) / 16, 100), (349, "it made no progress for 60 s")),
        (lambda t: (0, min(t, 200) // 50), (260, "it made no progress for 60 s")),
        (lambda t: (t, t), (900, "it was still busy after 900 s")),
    ],
    ids=["hangs", "only its daemons tick", "starves for five minutes", "only prints", "never ends"],
)
def test_the_lab_waits_as_long_as_a_machine_works_or_prints(
    machine: Callable[[int], tuple[float, int]], ending: tuple[int, str]
) -> None:
    progress = Sample(0, 0, 0)
    for seconds in range(1, 2000):
        now = Sample(seconds, *machine(seconds))
        progress = latest_progress(progress, now)
        if reason := reason_to_give_up(progress, now):
            break
    assert (seconds, reason) == ending


def test_the_sentence_names_the_starting_units_or_else_the_last_output() -> None:
    jobs = "1 multi-user.target start waiting\n57 pve-guests.service start running\n"
    console = "Welcome\n\x1b[0;1;31mFailed to mount /run.\x1b[0m\r\n\n"
    start = "n1 did not boot: it hung, "
    assert failure("n1", "it hung", jobs, console) == start + "while it was starting pve-guests.service."
    assert failure("n1", "it hung", "", console) == start + "and its last output was: Failed to mount /run."
    assert failure("n1", "it hung", "", "") == start + "and it printed nothing."
