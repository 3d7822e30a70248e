import java.util.List;

/**
 * Counts its start under the lock "start", then sends the items of the queue "mail" until Ctrl-C. The arguments are the
 * addresses of daemons, by default MAJORITYD_ENDPOINT or 127.0.0.1:7480.
 *
 * <p>Copy the other files, and replace this one. examples/README.md shows how to generate the package majorityd.v1.
 */
public final class Main {
  private static final long TTL = 30_000;

  public static void main(String[] addresses) throws Exception {
    var usual = System.getenv().getOrDefault("MAJORITYD_ENDPOINT", "127.0.0.1:7480").replace("http://", "");
    try (var stop = new Stop();
        var daemons = new Daemons(addresses.length > 0 ? List.of(addresses) : List.of(usual.split(",")))) {
      Lock.withLock(daemons, "start", TTL, token -> {
        stop.catchSignals(); // Until here, a signal ends the wait for the lock at once.
        System.out.println("start " + Counter.increment(daemons, "starts") + " with fencing token " + token);
      });

      Worker.workQueue(daemons, "mail", TTL, stop::isRequested, item -> {
        if (item.getPayload().isEmpty()) throw new Worker.Failure("no recipient", Worker.Failure.NEVER);
        if (item.getPayload().toStringUtf8().equals("away")) throw new Worker.Failure("try later", 3_600_000);
        Thread.sleep(100);
        System.out.println("sent to " + item.getPayload().toStringUtf8());
      });
    }
  }
}
