import com.google.protobuf.util.Durations;
import io.grpc.Status;
import java.lang.management.ManagementFactory;
import java.util.Arrays;
import java.util.concurrent.ExecutionException;
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;
import majorityd.v1.AckRequest;
import majorityd.v1.ItemLease;
import majorityd.v1.ItemNack;
import majorityd.v1.NackRequest;
import majorityd.v1.QueueServiceExtendRequest;
import majorityd.v1.QueueServiceGrpc;
import majorityd.v1.ReserveRequest;
import majorityd.v1.ReservedItem;

final class Worker {
  /** Says after how many milliseconds the item comes again. All readers of the queue see its reason. */
  static final class Failure extends Exception {
    static final long NEVER = -1;
    final long delay;

    Failure(String reason, long delay) {
      super(reason);
      this.delay = delay;
    }
  }

  /**
   * Runs the work for one item after the other, until {@code stopping} is true or a daemon refuses to give items. If
   * the work throws, the item is delivered again. If its lease is lost, the work is interrupted. {@code ttl} is in
   * milliseconds.
   *
   * <p>A stop lets the work finish. Long work should watch {@code stopping} and throw: its item then uses no attempt.
   */
  static void workQueue(Daemons daemons, String queue, long ttl, BooleanSupplier stopping,
      Leases.Work<ReservedItem> work) throws InterruptedException {
    long wait = Math.min(ttl / 3, 2000); // a stop waits for the answer
    var request = ReserveRequest.newBuilder().setQueue(queue)
        .setConsumer(ManagementFactory.getRuntimeMXBean().getName())
        .setLeaseTtl(Durations.fromMillis(ttl)).setWaitTimeout(Durations.fromMillis(wait)).build();
    while (true) {
      var reply = daemons.call(QueueServiceGrpc.getReserveMethod(), request, ttl / 2, Daemons.NEVER, stopping);
      if (reply == null) return;
      if (reply.answer().getItemsCount() == 0) continue;

      var item = reply.answer().getItems(0);
      var lease = ItemLease.newBuilder().setId(item.getId()).setLeaseId(item.getLeaseId());
      var extend = QueueServiceExtendRequest.newBuilder().setQueue(queue).addLeases(lease).build();
      Leases.Extension extension = deadline -> {
        var extended = daemons.call(QueueServiceGrpc.getExtendMethod(), extend, ttl / 6, deadline);
        var result = extended.answer().getResults(0);
        if (!result.hasExtended()) {
          throw Status.FAILED_PRECONDITION.withDescription(result.getEnded().name()).asRuntimeException();
        }
        return Leases.stopTime(extended.sent(), result.getExtended().getRemaining());
      };
      try {
        if (stopping.getAsBoolean()) throw new ExecutionException("the worker was stopped", null);
        Leases.keep(Leases.stopTime(reply.sent(), item.getRemaining()), extension, work, item);
        var ack = AckRequest.newBuilder().setQueue(queue).addLeases(lease).build();
        Leases.end(daemons, QueueServiceGrpc.getAckMethod(), ack, ttl);
      } catch (Leases.LostException | ExecutionException e) {
        var error = e.getCause() == null ? e : e.getCause();
        System.err.print("item " + item.getId() + " failed: ");
        error.printStackTrace();
        // The message of any other exception can have secrets.
        var reason = error instanceof Failure ? error.getMessage() : error.getClass().getName();
        var nack = NackRequest.newBuilder().setQueue(queue).addItems(ItemNack.newBuilder()
            .setId(item.getId()).setLeaseId(item.getLeaseId()).setReason(String.format("%.250s", reason)));
        if (stopping.getAsBoolean()) nack.getItemsBuilder(0).setWithoutAttempt(true).setDelay(Durations.ZERO);
        var frames = Arrays.stream(error.getStackTrace()).map(String::valueOf).collect(Collectors.joining("\n"));
        nack.getItemsBuilder(0).setDetails(
            String.format("%.1800s\nThe message is in the log of the worker %s", frames, request.getConsumer()));
        if (error instanceof Failure own) {
          nack.getItemsBuilder(0).setDead(own.delay < 0).setDelay(Durations.fromMillis(Math.max(own.delay, 0)));
        }
        Leases.end(daemons, QueueServiceGrpc.getNackMethod(), nack.build(), ttl);
      }
    }
  }
}
