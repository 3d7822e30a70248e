// Counts its start under the lock "start", then sends the items of the queue "mail" until Ctrl-C. The arguments are the
// addresses of daemons, by default MAJORITYD_ENDPOINT or 127.0.0.1:7480.
//
// Copy the other files, and replace this one. They need Node.js 18 or later, and no packages.
import { setTimeout as sleep } from 'node:timers/promises';
import { increment } from './counter.mjs';
import { Daemons } from './daemons.mjs';
import { withLock } from './lock.mjs';
import { JobFailure, workQueue } from './worker.mjs';

const TTL = 30_000;
const addresses = process.argv.slice(2);
const daemons = new Daemons(addresses.length > 0 ? addresses : undefined);
const stop = new AbortController();

await withLock(daemons, 'start', TTL, async (token) => {
  // Until here, a signal ends the wait for the lock at once.
  for (const name of ['SIGINT', 'SIGTERM']) process.once(name, () => stop.abort());
  console.log(`start ${await increment(daemons, 'starts')} with fencing token ${token}`);
});

await workQueue(daemons, 'mail', TTL, async (item, signal) => {
  if (!item.text) throw new JobFailure('no recipient', { dead: true });
  if (item.text === 'away') throw new JobFailure('try later', { delay: 3_600_000 });
  await sleep(100, undefined, { signal });
  console.log(`sent to ${item.text}`);
}, stop.signal);
