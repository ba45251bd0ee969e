"""Says how deep tests go. ``make soak`` sets KVORUM_SOAK, which gives more seeds, cases and time.

It never decides whether a test runs; the test's folder does.
"""

import os

SOAK = bool(os.environ.get("KVORUM_SOAK"))
