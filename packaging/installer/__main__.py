"""Runs the installer until it has succeeded. If it ends otherwise, systemd starts it again."""

from __future__ import annotations

import subprocess

from installer.install import install
from installer.interview import Interview
from installer.machine import Machine, run
from installer.plan import InstallError
from installer.screen import Back, Screen


def _attempt(screen: Screen, interview: Interview) -> None:
    try:
        plan = interview.run()
        with screen.progress("Installing", "Starting") as progress:
            install(plan, progress)
    except (InstallError, OSError) as error:
        screen.confirm("The installation has failed", str(error), "Start again", "Shell")
        return
    screen.tell(
        "Done",
        "Kvorum is installed. After the reboot, the setup asks for a password and a name.\n\n"
        "Press Enter to reboot, and remove the stick when the screen goes dark.",
    )
    run("systemctl", "reboot", "--force", "--force")


def main() -> None:
    screen = Screen()
    interview = Interview(screen, Machine())
    while True:
        try:
            _attempt(screen, interview)
        except Back:
            print("Type 'exit' to return to the installer.", flush=True)
            subprocess.run(["bash"], check=False)


if __name__ == "__main__":
    main()
