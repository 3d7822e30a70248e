"""The clients at one daemon: service.py and commands, which use the Rust client. They know all other daemons, too."""

import re
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from recipe_tests.actor import Actor, Command

from busy_day.judge import QUEUES
from harness import PATIENCE, ROOT, temporary_folder, tools, until

GROUPS = 12
JOB = 'lease="$0 $MAJORITYD_FENCING_TOKEN $(cat)"; echo begin $lease; sleep 0.2; echo end $lease'
# A start script that ends at once at SIGTERM, and its service, which takes a second to shut down.
LEADER = """(
  trap 'stops=1' TERM
  echo begin leader $MAJORITYD_FENCING_TOKEN
  until [ "$stops" ]; do sleep 0.5; done
  sleep 1
  echo end leader $MAJORITYD_FENCING_TOKEN
) & wait"""
# Messages of an ordinary day. An indented line is advice for the one above it.
HARMLESS = re.compile(
    r"(trying|tries|connected|extended) again|can't extend|waiting for|taking no more|rest of its process group"
    r"|is the leader|^Terminated|^ "
)


def worker(binary: Path, queue: str) -> Command:
    return [binary, "queue", "work", queue, "--concurrency=2", "--", "sh", "-c", JOB, queue]


class Pod:
    def __init__(self, stack: ExitStack, binary: Path, endpoints: Sequence[str], number: int, journal: Path) -> None:
        folder = temporary_folder(stack)
        env = {
            "MAJORITYD_ENDPOINT": ",".join([*endpoints[number:], *endpoints[:number]]),
            "PYTHONPATH": f"{ROOT / 'clients/python/src'}:{ROOT / 'tests/scripts'}",
        }
        # Both clients use each name: in every second pod, they swap their parts.
        swaps = number % 2 == 1
        first, second = sorted(QUEUES, reverse=swaps)
        service: Command = [tools.install("grpcio>=1.49.1", "protobuf>=4.25"), "-m", "busy_day.service"]
        commands: dict[str, Command] = {
            "service": [*service, f"g{number % GROUPS}", first, *([] if swaps else ["--lead"])],
            "worker": worker(binary, second),
        }
        if swaps:
            commands["elect"] = [binary, "elect", "leader", "--", "sh", "-c", LEADER]
        self.actors = {name: Actor(stack, command, env, journal, folder / name) for name, command in commands.items()}
        started = f"started {self.actors['service'].pid}\n"
        until(lambda: started in journal.read_text(), self.actors["service"].log, pause=0.2)

    def stop(self) -> Iterator[str]:
        """Yields what has gone wrong in its life."""
        for name, actor in self.actors.items():
            if actor.exit_code() is not None:
                yield f"{name} has ended by itself: {actor.log()[-500:]}"
            actor.terminate()
        for name, actor in self.actors.items():
            until(actor.has_ended, lambda: "a client does not stop", pause=0.2, patience=3 * PATIENCE)
            if actor.exit_code() != (128 + signal.SIGTERM if name == "elect" else 0):
                yield f"{name} has ended with {actor.exit_code()}: {actor.log()[-500:]}"
            # Clients only log some failures, such as that of a release.
            yield from (f"{name}: {line}" for line in actor.log().splitlines() if not HARMLESS.search(line))

    def owns(self, owner: str) -> bool:
        return any(str(actor.pid) in re.split("[:/]", owner) for actor in self.actors.values())
