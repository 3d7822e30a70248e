"""Sends mails in four threads. A mail that fails three times is set aside: see `majorityd queue dead mail`."""

import majorityd

client = majorityd.connect()
client.queue("mail").configure(max_attempts=3)


@client.worker("mail", concurrency=4)
def send(item):
    address, text = item.text.split(": ")
    print(f"sending {text!r} to {address}", flush=True)


send.run()
