"""The parts of tests/scripts/busy-day.

cluster    servers, daemons and Prometheus, with the records that rest
pod        the clients at one daemon
service    the Python program of a pod
judge      reads what all clients have written
"""
