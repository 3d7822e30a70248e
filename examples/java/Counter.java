import static java.util.concurrent.TimeUnit.MINUTES;

import io.grpc.Deadline;
import java.util.UUID;
import majorityd.v1.IncrementRequest;
import majorityd.v1.KvServiceGrpc;

final class Counter {
  /** Adds 1 to a key, and returns the sum. After the code UNKNOWN, it may or may not have counted. */
  static long increment(Daemons daemons, String key) throws InterruptedException {
    // Every try has the same request id, so only one of them counts.
    var request = IncrementRequest.newBuilder().setKey(key).setRequestId(numberedId()).build();
    var reply = daemons.call(KvServiceGrpc.getIncrementMethod(), request, 2_000, Deadline.after(1, MINUTES));
    return reply.answer().getNumber();
  }

  /** A request id for a key: the time in microseconds, and a random caller. */
  static String numberedId() {
    long number = Math.floorMod(System.currentTimeMillis() * 1000, (1L << 52) - 1) + 1;
    String caller = UUID.randomUUID().toString().substring(26);
    return "%08x-%04x-8%x6d-a10c-e1%s".formatted(number >> 20, number >> 4 & 0xffff, number & 0xf, caller);
  }
}
