"""The parts of the lab that only tests and benches use."""
