"""Optional optimisations of the store's speed and memory. The store behaves the same without them."""
