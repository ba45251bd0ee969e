"""Measures ``pct launch`` from a cached image on a lab node: ``python bench/application.py [--rounds 3]``.

The images are the lab's nginx and PostgreSQL, in a registry on the node. A launch lasts until the command has
ended, and so has seen the application run. It should take under 10 s. The baseline is what any runtime needs:
skopeo copies the image into a folder, and tar unpacks and syncs its layers.
"""

from __future__ import annotations

import argparse
import json
import sys
from pathlib import Path

from figures import median, show

TESTS = Path(__file__).parents[1] / "tests/shared"
sys.path[:0] = [str(TESTS), str(TESTS / "lab")]

from lab_tools.registry import REGISTRY, START_REGISTRY, share  # noqa: E402
from lab_tools.vm import PYTHON  # noqa: E402

from kvorum.devtools.lab import Lab  # noqa: E402

TIMEOUT_S = 1800.0
ON_NODE = """
import glob, json, os, subprocess, sys, time

def timed(*commands):
    start = time.monotonic()
    for command in commands:
        subprocess.run(command.split(), check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - start

def launch(image):
    options = "--vmid 8701 --storage local --bridge benchapp --env POSTGRES_PASSWORD=secret"
    seconds = timed(f"pct launch {image} {options}")
    timed("pct destroy 8701 --force 1 --purge 1", "sync")
    return seconds

def unpack(image):
    folder = "/var/lib/vz/bench"
    seconds = timed(f"mkdir -p {folder}/root", f"skopeo copy --quiet docker://{image} dir:{folder}/image")
    layers = json.load(open(f"{folder}/image/manifest.json"))["layers"]
    files = [f"{folder}/image/{layer['digest'].partition(':')[2]}" for layer in layers]
    seconds += timed(*(f"tar -xf {file} -C {folder}/root" for file in files), f"sync -f {folder}")
    timed(f"rm -r {folder}", "sync")
    return seconds

registry, rounds, found = sys.argv[1], int(sys.argv[2]), {}
timed("pvecm network create benchapp")
try:
    for name in ("nginx", "postgres"):
        image = f"{registry}/{name}"
        timed(f"skopeo copy --quiet --retry-times 5 oci-archive:/mnt/shared/{name}_1.tar docker://{image}")
        launch(image)
        found[name] = [(launch(image), unpack(image)) for _ in range(rounds)]
    print(json.dumps(found))
finally:
    timed("pvecm network remove benchapp", "systemctl stop test-registry")
    for path in glob.glob("/var/lib/vz/template/cache/127.*"):
        os.remove(path)
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", default="n1")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--dir", type=Path, help="the lab's directory")
    options = parser.parse_args()
    lab = Lab(options.dir) if options.dir else Lab()
    share(lab.places.shared)
    lab.exec(options.node, ["sh", "-ec", START_REGISTRY], check=True)
    argv = [PYTHON, "-", REGISTRY, str(options.rounds)]
    done = lab.exec(options.node, argv, timeout_s=TIMEOUT_S, input=ON_NODE, check=True)
    figures = {}
    for name, rounds in json.loads(done.stdout).items():
        ours, plain = (median(times) for times in zip(*rounds, strict=True))
        figures[name] = {"ours_s": ours, "plain_s": plain}
    show("application", **figures)


if __name__ == "__main__":
    main()
