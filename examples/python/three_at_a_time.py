"""Start this ten times, on any machines. Three of them train at a time, and the others wait for their turn."""

import time

import majorityd

client = majorityd.connect()
with client.semaphore("gpu", limit=3, wait=3600):
    print("training", flush=True)
    time.sleep(1)
