"""Watches the replicas on this node for a number of seconds, which is the only argument.

Prints the greatest age, in seconds, that any replica's newest restore point has reached.
"""

import json
import sys
import time
from pathlib import Path

end, oldest = time.monotonic() + float(sys.argv[1]), 0.0
while time.monotonic() < end:
    for file in Path("/var/lib/kvorum/states").glob("*.json"):
        for replica in json.loads(file.read_text())["records"]["replicas"]:
            oldest = max(oldest, time.time() - replica["points"][-1]["at"])
    time.sleep(0.05)
print(oldest)
