"""The parts of tests/gate.

`steps` reads the list, `results` keeps what has passed, `runner` runs the rest, and `soak` runs it for a given time.
"""
