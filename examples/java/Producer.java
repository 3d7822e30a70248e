import static java.util.concurrent.TimeUnit.SECONDS;

import io.grpc.Deadline;
import io.grpc.Status;
import java.util.UUID;
import majorityd.v1.ItemEnding;
import majorityd.v1.NewItem;
import majorityd.v1.PutRequest;
import majorityd.v1.QueueServiceGrpc;

final class Producer {
  /** Adds an item to a queue. If the time runs out, the item may or may not be there. */
  static void put(Daemons daemons, String queue, String text) throws InterruptedException {
    put(daemons, queue, text, UUID.randomUUID().toString(), null);
  }

  /**
   * The same with an id of yours, and with a group unless that is null. Fails with FAILED_PRECONDITION if the id is
   * that of an item that was recently cancelled or purged, or has expired.
   */
  static void put(Daemons daemons, String queue, String text, String id, String group) throws InterruptedException {
    // Every try has the same item id, so only one of them puts it.
    var item = NewItem.newBuilder().setId(id).setText(text);
    if (group != null) item.setGroup(group);
    var request = PutRequest.newBuilder().setQueue(queue).addItems(item).build();
    var reply = daemons.call(QueueServiceGrpc.getPutMethod(), request, 2_000, Deadline.after(30, SECONDS));
    var put = reply.answer().getResults(0).getPut();
    // A repeat may find the item that an earlier try has stored.
    if (put.hasEnding() && put.getEnding() != ItemEnding.ITEM_ENDING_ACKED && !reply.isRepeat()) {
      var problem = "ITEM_REMOVED: nothing was put, because item " + id + " was removed: use another id";
      throw Status.FAILED_PRECONDITION.withDescription(problem).asRuntimeException();
    }
  }
}
