import { randomUUID } from 'node:crypto';

/**
 * Adds an item to a queue. If the time runs out, the item may or may not be there. Fails with the `reason` ITEM_REMOVED
 * if the id is that of an item that was recently cancelled or purged, or has expired.
 */
export async function put(daemons, queue, text, { id = randomUUID(), group } = {}) {
  // Every try has the same item id, so only one of them puts it.
  const request = { queue, items: [{ id, group, text }] };
  const { results, isRepeat } = await daemons.call('QueueService/Put', request, 2_000, performance.now() + 30_000);
  // A repeat may find the item that an earlier try has stored.
  if (isRepeat || (results[0].put.ending ?? 'ITEM_ENDING_ACKED') === 'ITEM_ENDING_ACKED') return;
  const message = `ITEM_REMOVED: nothing was put, because item ${id} was removed: use another id`;
  throw Object.assign(new Error(message), { reason: 'ITEM_REMOVED' });
}
