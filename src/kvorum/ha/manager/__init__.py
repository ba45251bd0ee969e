"""Makes the decisions of the cluster resource manager (CRM). Does no I/O."""
