"""Plans what makes a new container like one from Proxmox VE's templates, as scripts expect. Does no I/O.

The container installs its missing packages itself, at its first boot with a network card. So apt runs within
the container's confinement, and the template stays the file that its publisher has signed.
"""

from __future__ import annotations

from kvorum.guests.container.inside.files import Plan
from kvorum.guests.container.inside.system import SYSTEMD, UNITS

PACKAGES = (
    "openssh-server", "cron", "wget", "ca-certificates", "python3", "logrotate", "xz-utils", "bzip2", "less",
    "nano",
)  # fmt: skip
_NAME = "kvorum-standard"
_UNIT, _SCRIPT = f"{UNITS}/{_NAME}.service", f"/usr/local/sbin/{_NAME}"
PENDING = f"{UNITS}/multi-user.target.wants/{_NAME}.service"
"""This link exists until the installation has succeeded or failed."""
_APT, _SSHD = "/usr/bin/apt-get", "/usr/sbin/sshd"
_RESOLVED = tuple(f"{each}-resolved" for each in SYSTEMD)
SEEN = (_APT, _SSHD, *_RESOLVED)
_UNIT_TEXT = f"""\
[Unit]
Description=Install the packages of a standard system
After=network.target

[Service]
ExecStart=-{_SCRIPT}
"""
# A failure is not repeated unasked: nobody expects an SSH server to appear months later.
_SCRIPT_TEXT = f"""\
#!/bin/sh
# Installs the packages of a standard system, and then removes itself.
export DEBIAN_FRONTEND=noninteractive
grep -v ' lo:' /proc/net/dev | grep -q : || {{ echo 'The container has no network card.' >&2; exit 1; }}
for second in $(seq 20); do
    [ -z "$(hostname -I)" ] || break
    sleep 1
done
apt='apt-get -qy -o Acquire::http::Timeout=10 -o Acquire::Retries=1 -o DPkg::Lock::Timeout=120'
dpkg --configure -a
$apt update --error-on=any || {{ sleep 3; $apt update; }}
$apt install --no-install-recommends {" ".join(PACKAGES)} && apt-get clean && rm {_SCRIPT}
status=$?
rm -f {_UNIT} {PENDING}
exit $status
"""
WAIT_S = 240
FAILED = 3
WAITING = (
    f"for second in $(seq {WAIT_S}); do [ -L {PENDING} ] || break; sleep 1; done; "
    f"[ ! -L {PENDING} ] || exit 2; [ ! -e {_SCRIPT} ] || exit {FAILED}"
)
"""A script that ends with the installation. Its status is 0, ``FAILED``, or another if the end is unknown."""


def plan_new(plan: Plan, template: str) -> bool:
    """Plan for a container from the file named ``template``. Returns whether it will install ``PACKAGES``."""
    files = plan.files
    if files.has(*_RESOLVED):  # Kvorum writes resolv.conf, so the stub would only take port 53 from a server
        plan.write("/etc/systemd/resolved.conf.d/10-kvorum.conf", "[Resolve]\nDNSStubListener=no\n")
    if "-standard_" not in template or files.has(_SSHD) or not (files.has(_APT) and files.has(*SYSTEMD)):
        return False
    plan.write(_SCRIPT, _SCRIPT_TEXT, 0o755)
    plan.write(_UNIT, _UNIT_TEXT)
    plan.link(PENDING, _UNIT)
    return True


def warning(vmid: int, status: int | None) -> str:
    """Returns the sentence for a status of ``WAITING`` other than 0."""
    what, inside = "its SSH server, cron and other standard packages", f"pct exec {vmid} --"
    if status == FAILED:
        return f"CT {vmid} could not install {what}; once it reaches a mirror, run '{inside} {_SCRIPT}'"
    return f"CT {vmid} has not finished installing {what}; see '{inside} journalctl -u {_NAME}'"
