"""Tests the one figure that a migration reports for all its steps."""

from __future__ import annotations

from unittest.mock import Mock

from kvorum.guests.operations.migration.progress import StagedLog


def test_the_progress_never_falls_and_each_step_moves_it() -> None:
    task = Mock()
    log, ends = StagedLog(task, 0.3), []
    for share, fractions in ((0.3, [1.0]), (0.7, [0.08, 0.92]), (0.98, [0.9, 0.79, 0.99])):
        log.begin(share)
        for fraction in fractions:
            log.progress(fraction)
        ends.append(task.progress.call_args.args[0])
    reported = [call.args[0] for call in task.progress.call_args_list]
    assert reported == sorted(reported)
    assert ends[0] < 0.5 < ends[1] < 0.9 < ends[2] < 1
