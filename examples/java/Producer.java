import static java.util.concurrent.TimeUnit.SECONDS;

import io.grpc.Deadline;
import java.util.UUID;
import majorityd.v1.NewItem;
import majorityd.v1.PutRequest;
import majorityd.v1.QueueServiceGrpc;

final class Producer {
  /** Adds an item to a queue. If the time runs out, the item may or may not be there. */
  static void put(Daemons daemons, String queue, String text) throws InterruptedException {
    put(daemons, queue, text, UUID.randomUUID().toString(), null);
  }

  /** The same with an id of yours, and with a group unless that is null. */
  static void put(Daemons daemons, String queue, String text, String id, String group) throws InterruptedException {
    // Every try has the same item id, so only one of them puts it.
    var item = NewItem.newBuilder().setId(id).setText(text);
    if (group != null) item.setGroup(group);
    var request = PutRequest.newBuilder().setQueue(queue).addItems(item).build();
    daemons.call(QueueServiceGrpc.getPutMethod(), request, 2_000, Deadline.after(30, SECONDS));
  }
}
