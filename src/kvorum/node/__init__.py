"""Reports this node's state, and combines all nodes' reports into the API's lists of nodes and guests."""
