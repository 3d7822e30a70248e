import java.io.File;
import java.util.List;
import majorityd.v1.CancelRequest;
import majorityd.v1.IncrementRequest;
import majorityd.v1.KvServiceGrpc;
import majorityd.v1.QueueServiceGrpc;

/** Takes the place of examples/java/Main.java. See ../clients.py. */
public final class Driver {
  private static void work(long token) throws InterruptedException {
    do {
      System.out.println(System.getenv("ACTOR") + " " + token + " step");
      Thread.sleep(100);
      if (new File("abort").exists()) throw new IllegalStateException("aborted");
    } while (!new File("finish").exists());
    System.out.println(System.getenv("ACTOR") + " " + token + " done");
  }

  public static void main(String[] words) throws Exception {
    long ttl = Long.parseLong(System.getenv("TTL")) * 1000;
    try (var stop = new Stop();
        var daemons = new Daemons(List.of(System.getenv("MAJORITYD_ADDRESS").split(",")))) {
      switch (words[0]) {
        case "lock" -> Lock.withLock(daemons, words[1], ttl, token -> {
          stop.catchSignals();
          work(token);
        });
        case "worker" -> {
          stop.catchSignals();
          Worker.workQueue(daemons, words[1], ttl, stop::isRequested, item -> work(item.getFencingToken()));
        }
        case "producer" -> Producer.put(daemons, words[1], "text");
        case "batch" -> {
          Producer.put(daemons, words[1], "text", "own", "ann");
          var request = CancelRequest.newBuilder().setQueue(words[1]).addAllIds(List.of("own", "x", "y")).build();
          daemons.call(QueueServiceGrpc.getCancelMethod(), request, 9000, Daemons.NEVER);
        }
        case "careless" -> daemons.call(KvServiceGrpc.getIncrementMethod(),
            IncrementRequest.newBuilder().setKey(words[1]).build(), 9000, Daemons.NEVER);
        default -> System.out.println(Counter.increment(daemons, words[1]));
      }
    }
  }
}
