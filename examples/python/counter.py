"""Counts runs. If another process writes at the same time, the function is called again with the new value."""

import majorityd

client = majorityd.connect()
runs = client.kv.update("runs", lambda runs: int(runs or 0) + 1)
print(f"run {int(runs)}")
