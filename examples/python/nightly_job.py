"""Start this on ten hosts every night. One of them does the work; if it dies, the next one does."""

import datetime

import majorityd

client = majorityd.connect()
today = datetime.date.today().isoformat()
with client.lock("nightly", wait=6 * 3600) as lock:
    # A host in another time zone may have done the work of a later date.
    if (client.kv.get("nightly/done") or b"") < today.encode():
        print("working")
        client.kv.set("nightly/done", today, fence=lock)
