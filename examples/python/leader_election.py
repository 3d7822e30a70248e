"""Start this several times. One process leads; if it or its daemon dies, another process takes over."""

import majorityd

client = majorityd.connect()
for term in client.lead("scheduler", ttl=10):
    while not term.lost.wait(1):
        print(f"leading with token {term.token}", flush=True)
