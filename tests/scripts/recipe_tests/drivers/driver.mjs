// Takes the place of main.mjs in a copy of examples/node. See ../clients.py.
import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { increment } from './counter.mjs';
import { Daemons } from './daemons.mjs';
import { withLock } from './lock.mjs';
import { put } from './producer.mjs';
import { workQueue } from './worker.mjs';

async function work(token, signal) {
  do {
    console.log(`${process.env.ACTOR} ${token} step`);
    await sleep(100, undefined, { signal });
    if (existsSync('abort')) throw new Error('aborted');
  } while (!existsSync('finish'));
  console.log(`${process.env.ACTOR} ${token} done`);
}

const [job, name] = process.argv.slice(2);
const ttl = process.env.TTL * 1000;
const daemons = new Daemons(process.env.MAJORITYD_ADDRESS.split(','));
const stop = new AbortController();
const catchSignal = () => process.once('SIGTERM', () => stop.abort());
if (job === 'lock') await withLock(daemons, name, ttl, (token, signal) => catchSignal() && work(token, signal));
else if (job === 'worker') {
  catchSignal();
  await workQueue(daemons, name, ttl, (item, signal) => work(item.fencingToken, signal), stop.signal);
} else if (job === 'producer') await put(daemons, name, 'text');
else if (job === 'batch') {
  await put(daemons, name, 'text', { id: 'own', group: 'ann' });
  await daemons.call('QueueService/Cancel', { queue: name, ids: ['own', 'x', 'y'] }, 9000);
} else if (job === 'careless') await daemons.call('KvService/Increment', { key: name }, 9000);
else console.log(String(await increment(daemons, name)));
