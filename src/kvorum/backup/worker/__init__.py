"""Reads and writes backups in a separate process, the *worker*.

If a storage hangs, or an archive is malicious, only the worker is affected. The module ``client`` starts a
worker and sends it a job. The worker answers with reports, each of which is one line of JSON.
"""
