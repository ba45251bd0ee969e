"""Creates, changes, copies, moves and destroys guests, and has their API methods."""
