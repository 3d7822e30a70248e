import { randomUUID } from 'node:crypto';

/** Adds an item to a queue. If the time runs out, the item may or may not be there. */
export async function put(daemons, queue, text, { id = randomUUID(), group } = {}) {
  // Every try has the same item id, so only one of them puts it.
  const request = { queue, items: [{ id, group, text }] };
  await daemons.call('QueueService/Put', request, 2_000, performance.now() + 30_000);
}
