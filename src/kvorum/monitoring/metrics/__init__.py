"""Exports a node's figures: to Prometheus at /metrics, and to the metric servers in status.cfg.

    store, /proc ─► collector ─► tables ─┬─► prometheus ─────────────────────────────► GET /metrics
                                         └─► lines, otlp ─► transport ─► a metric server, every 10 s

``catalog`` names every figure in every protocol. ``exporter`` runs the deliveries and keeps their state.

**How to add a figure.** Name it in ``catalog.py``, and read its value in ``collector.py``. Dashboards query
the names, so never change or remove one. ``docs/design/metrics.md`` has the rules.
"""
