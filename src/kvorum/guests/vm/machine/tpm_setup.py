"""Creates the endorsement keys and certificates that identify a new TPM in attestation.

Before the guest's first start, swtpm_setup(8) writes them into the TPM's volume. A small certificate
authority on this node signs the certificates.

swtpm_setup comes with Debian's package swtpm-tools. If the package is missing, only attestation fails.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from pathlib import Path

from kvorum.core import durable

PROGRAM, SIGNER = "swtpm_setup", "swtpm_localca"
DEADLINE_S = 60.0
_STATE_BYTES = 1 << 16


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
        process = await asyncio.create_subprocess_exec(
            program, "--tpm2", "--tpm-state", f"file://{state}", "--config", str(authority / "setup.conf"),
            "--create-ek-cert", "--create-platform-cert", "--lock-nvram",
            stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )  # fmt: skip
    except OSError as error:
        return f"the TPM has no endorsement certificate: {error}"
    output = f"it did not end within {DEADLINE_S:g} s".encode()
    try:
        async with asyncio.timeout(DEADLINE_S):
            output, _ = await process.communicate()
    except TimeoutError:
        pass
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode == 0:
        return ""
    await asyncio.to_thread(_erase_state, state)
    last_line = (output.decode(errors="replace").strip().splitlines() or [f"status {process.returncode}"])[-1]
    return f"the TPM has no endorsement certificate: {PROGRAM}: {last_line}"


def _erase_state(state: Path) -> None:
    """Zero the first 64 KiB of a TPM's volume after ``swtpm_setup`` has failed.

    This discards the partly written state, so that swtpm creates a new state when the guest first starts.
    """
    with contextlib.suppress(OSError), state.open("r+b") as volume:
        volume.write(bytes(_STATE_BYTES))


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
