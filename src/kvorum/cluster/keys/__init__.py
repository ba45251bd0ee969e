"""Makes and renews the cluster's keys and certificates."""
