"""The parts of tests/scripts/recipes.

clients    builds the clients, and says how to start them
journal    what the work writes, and the judge that reads it
actor      the processes of one client
stage      a cluster, and the clients on it
scenes     failures that happen to them
relay      holds back one request or answer
trial      one client behind a relay, and the judge of its stop
stops      a graceful stop of a client or its daemon, at each moment
deploys    graceful stops under load, with exact counts
lines      the length of the recipes
"""
