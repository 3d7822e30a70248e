// Delivers webhooks. Each item is {"url": …, "event": …}, and its group is the customer. See ../README.md.
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';

const DEAD = { 'majorityd-dead': 'true' };
// Seconds. The first two must match the queue's settings; these are the defaults.
const BACKOFF_MIN = 1, BACKOFF_MAX = 300, DELAY_MAX = 3600;

// `queue dead --reason` searches the reason. The body goes to the worker's log.
const failure = (reason, headers, body) => [500, { 'majorityd-reason': reason, ...headers }, body];

// Retry-After replaces the back-off. Passed on unchecked, it would let a customer use up all attempts within a second,
// or hold up its group for days.
function retryAfter(asked, attempt) {
  const seconds = /^\d+$/.test(asked) ? Number(asked) : Math.ceil((Date.parse(asked) - Date.now()) / 1000);
  const backoff = Math.min(BACKOFF_MIN * 2 ** (attempt - 1), BACKOFF_MAX);
  return seconds > backoff ? { 'retry-after': Math.min(seconds, DELAY_MAX) } : {};
}

async function deliver(request) {
  const hook = await json(request).catch(() => null);
  if (!hook?.url) return failure('the item is no JSON object with a url', DEAD);
  const answer = await fetch(hook.url, {
    method: 'POST',
    // An item can come twice, so the customer needs its id.
    headers: { 'content-type': 'application/json', 'idempotency-key': request.headers['majorityd-item-id'] },
    body: JSON.stringify(hook.event),
    redirect: 'manual',
    signal: AbortSignal.timeout(10_000),
  });
  await answer.body?.cancel();
  if (answer.ok) return [204];
  if (answer.status === 410) return failure('the customer has removed this endpoint', DEAD);
  const delay = retryAfter(answer.headers.get('retry-after'), Number(request.headers['majorityd-attempt']));
  return failure(`the customer answers ${answer.status}`, delay);
}

createServer(async (request, response) => {
  const [status, headers, text] = await deliver(request)
    .catch((error) => failure('the customer does not answer', {}, String(error.cause ?? error)));
  response.writeHead(status, headers).end(text);
}).listen(process.env.PORT ?? 3000, '127.0.0.1');
