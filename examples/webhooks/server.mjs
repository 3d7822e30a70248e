// Delivers webhooks. Each item is {"url": …, "event": …}, and its group is the customer. See ../README.md.
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';

const DEAD = { 'majorityd-dead': 'true' };

async function deliver(request) {
  const hook = await json(request).catch(() => null);
  if (!hook?.url) return [400, DEAD, 'the item is no JSON object with a url'];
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
  if (answer.status === 410) return [410, DEAD, 'the customer has removed this endpoint'];
  return [502, { 'retry-after': answer.headers.get('retry-after') ?? '' }, `the customer answers ${answer.status}`];
}

createServer(async (request, response) => {
  const [status, headers, text] = await deliver(request).catch((error) => [500, {}, String(error.cause ?? error)]);
  response.writeHead(status, headers).end(text);
}).listen(process.env.PORT ?? 3000, '127.0.0.1');
