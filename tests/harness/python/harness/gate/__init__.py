"""The parts of tests/gate: `steps` reads the list, `results` keeps what has passed, and `runner` runs the rest."""
