"""Reports what HA does and has done."""
