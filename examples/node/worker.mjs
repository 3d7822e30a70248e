import { hostname } from 'node:os';
import { duration, endLease, keep, stopTime } from './lease.mjs';

/**
 * An error with `dead: true` if the item can never succeed, or with a `delay` until the next attempt.
 * All readers of the queue see its reason. Of any other error, they see only the class: a message can have secrets.
 */
export class JobFailure extends Error {
  constructor(reason, { dead, delay } = {}) {
    super(reason);
    Object.assign(this, { dead, delay });
  }
}

/**
 * Calls `work(item, signal)` for one item after the other, until a daemon refuses to give items. If it throws, the item
 * is delivered again. If its lease is lost, the signal is aborted. `ttl` is in milliseconds.
 *
 * To stop gracefully, abort the signal `stopping` and await this function. That lets the work finish. Long work should
 * watch `stopping` and throw: its item then uses no attempt.
 */
export async function workQueue(daemons, queue, ttl, work, stopping = new AbortController().signal) {
  const wait = Math.min(ttl / 3, 2000); // a stop waits for the answer
  const consumer = `${hostname()}:${process.pid}`;
  const request = { queue, consumer, leaseTtl: duration(ttl), waitTimeout: duration(wait) };
  while (!stopping.aborted) {
    const reserved = await daemons.call('QueueService/Reserve', request, ttl / 2, Infinity, stopping);
    const item = reserved?.items[0];
    if (!item) continue;

    const leases = [{ id: item.id, leaseId: item.leaseId }];
    const extend = async (deadline) => {
      const { results, sent } = await daemons.call('QueueService/Extend', { queue, leases }, ttl / 6, deadline);
      if (!results[0].extended) throw new Error(results[0].ended);
      return stopTime(sent, results[0].extended.remaining);
    };
    try {
      if (stopping.aborted) throw new JobFailure('the worker was stopped');
      await keep(stopTime(reserved.sent, item.remaining), extend, (signal) => work(item, signal));
      await endLease(daemons, 'QueueService/Ack', { queue, leases }, ttl);
    } catch (error) {
      console.error('item %s failed:', item.id, error);
      const failure = error instanceof JobFailure ? error : new JobFailure(error?.constructor?.name);
      const reason = Buffer.from(failure.message.slice(0, 250)).toString(); // stays valid UTF-8
      const nack = { reason, details: `The error is in the log of the worker ${consumer}`, dead: !!failure.dead };
      if (stopping.aborted && !nack.dead) Object.assign(nack, { withoutAttempt: true, delay: '0s' });
      if (Number.isFinite(failure.delay)) nack.delay = duration(Math.max(failure.delay, 0));
      const items = [{ ...leases[0], ...nack }];
      await endLease(daemons, 'QueueService/Nack', { queue, items }, ttl);
    }
  }
}
