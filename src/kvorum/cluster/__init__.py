"""Creates, joins and changes a cluster, issues its certificates, and explains its quorum."""
