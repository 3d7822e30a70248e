import { randomUUID } from 'node:crypto';

/** Adds 1 to a key, and returns the sum as a BigInt. After an error with `isUnknown`, it may have counted. */
export async function increment(daemons, key) {
  // Every try has the same request id, so only one of them counts.
  const request = { key, requestId: numberedId() };
  const answer = await daemons.call('KvService/Increment', request, 2_000, performance.now() + 60_000);
  return BigInt(answer.number);
}

/** A request id for a key: the time in microseconds, and a random caller. */
function numberedId() {
  const number = ((Math.abs(Date.now() * 1000) % (2 ** 52 - 1)) + 1).toString(16).padStart(13, '0');
  return `${number.slice(0, 8)}-${number.slice(8, 12)}-8${number[12]}6d-a10c-e1${randomUUID().slice(-10)}`;
}
