"""Creates the endorsement keys and certificates that identify a new TPM in attestation.

Before the guest's first start, swtpm_setup(8) makes them for the TPM's volume. A small certificate
authority on this node signs the certificates.

swtpm_setup comes with Debian's package swtpm-tools. If the package is missing, only attestation fails.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
from pathlib import Path

from kvorum.core import durable, programs
from kvorum.core.programs import STDOUT
from kvorum.core.sandbox import ENDING, Sandbox

PROGRAM, SIGNER = "swtpm_setup", "swtpm_localca"
DEADLINE_S = 60.0
_MEMORY_BYTES = 512 << 20


async def endorse(state: Path, authority: Path) -> str:
    """Write the endorsement keys and certificates of a new TPM 2.0 into its volume.

    ``state`` is the path of the volume, and ``authority`` is the directory with the certificate authority's
    files. Returns an empty string on success, or else the reason for the failure.
    """
    program, signer = shutil.which(PROGRAM), shutil.which(SIGNER)
    if program is None or signer is None:
        return "the TPM has no endorsement certificate; install Debian's package swtpm-tools to create one"
    try:
        await asyncio.to_thread(_configure, authority, signer)
        with tempfile.TemporaryDirectory(prefix="kvorum-tpm-") as scratch:
            new = Path(scratch, "state")  # not the volume itself, which the program would replace
            box = Sandbox(
                memory_bytes=_MEMORY_BYTES, reads=[signer, "/etc/passwd"],
                writes=[authority, scratch], opens_any_owner=True, tmp=scratch,
            )  # fmt: skip
            failure = await _run(box.command([
                program, "--tpm2", "--tpm-state", f"file://{new}",
                "--config", str(authority / "setup.conf"), "--create-ek-cert", "--create-platform-cert",
                "--lock-nvram",
            ]))  # fmt: skip
            if failure:
                return f"the TPM has no endorsement certificate: {PROGRAM}: {failure}"
            await asyncio.to_thread(_copy_state, new, state)
    except OSError as error:
        return f"the TPM has no endorsement certificate: {error}"
    return ""


async def _run(command: list[str]) -> str:
    """Returns the last line of a program that has failed, or ""."""
    try:
        result = await programs.run(command, DEADLINE_S, stderr=STDOUT, ending=ENDING)
    except TimeoutError:
        return f"it did not end within {DEADLINE_S:g} s"
    if result.status == 0:
        return ""
    lines = result.output.strip().splitlines()
    causes = [line for line in lines if "vTPM manufacturing" not in line]  # its first and last line
    return causes[-1] if causes else f"status {result.status}"


def _copy_state(new: Path, state: Path) -> None:
    with state.open("r+b") as volume:
        volume.write(new.read_bytes())
        volume.flush()
        os.fsync(volume.fileno())


def _configure(authority: Path, signer: str) -> None:
    """Write our own configuration files for swtpm's tools into the directory ``authority``.

    The tools' default files are not used, because they belong to libvirt or root.
    """
    authority.mkdir(mode=0o700, parents=True, exist_ok=True)
    files: dict[str, dict[str, object]] = {
        "setup.conf": {
            "create_certs_tool": signer,
            "create_certs_tool_config": authority / "authority.conf",
            "create_certs_tool_options": authority / "platform.options",
            "active_pcr_banks": "sha256",
        },
        "authority.conf": {
            "statedir": authority,
            "signingkey": authority / "signkey.pem",
            "issuercert": authority / "issuercert.pem",
            "certserial": authority / "certserial",
        },
    }
    texts = {
        name: "".join(f"{key} = {value}\n" for key, value in settings.items())
        for name, settings in files.items()
    }
    texts["platform.options"] = (
        "--platform-manufacturer Kvorum\n--platform-version 1.0\n--platform-model QEMU\n"
    )
    for name, text in texts.items():
        if not (authority / name).exists():
            durable.write(authority / name, text.encode())
