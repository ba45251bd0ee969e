"""Tests the commands that a manual setup of the QDevice prints."""

import shlex
from unittest.mock import Mock

import pytest
from built import substitute
from stand_ins import Lines

from kvorum.api.declaration import Context
from kvorum.cluster.methods.qdevice import Setup, set_up
from kvorum.cluster.qdevice.changer import Changer

COMMAND = "/bin/sh -c 'ping -c 1 $GATEWAY'"


@pytest.mark.parametrize(
    ("parameters", "options"),
    [
        ({}, []),
        ({"algorithm": "lms", "force": True}, ["--algorithm", "lms", "--force"]),
        ({"install": True}, ["--install"]),
        (
            {"heuristics": COMMAND, "heuristics-mode": "sync"},
            ["--heuristics", COMMAND, "--heuristics-mode", "sync"],
        ),
    ],
)
async def test_the_last_command_repeats_the_options(
    ctx: Context, parameters: dict[str, object], options: list[str]
) -> None:
    substitute(ctx.services, Changer, Mock(Changer, online_nodes=lambda: ["n1"]))
    work, log = (
        await set_up(ctx, Setup.model_validate({"address": "10.0.0.9", "manual": True} | parameters)),
        Lines(),
    )
    await work.run(log)
    last = shlex.split(log.text.splitlines()[-1])
    assert last == ["pvecm", "qdevice", "setup", "10.0.0.9", *options, "--answer", "LINE"]
