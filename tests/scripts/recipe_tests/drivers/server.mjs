// The work for `queue work --url`, at the port in its argument. See ../clients.py.
import { existsSync } from 'node:fs';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';

const server = createServer(async (request, response) => {
  const note = (event) => console.log(process.env.ACTOR, request.headers['majorityd-fencing-token'], event);
  do {
    note('step');
    await sleep(100);
    if (existsSync('abort')) return response.writeHead(503).end();
  } while (!existsSync('finish'));
  note('done');
  response.end();
}).listen(process.argv[2], '127.0.0.1');
if (process.env.OUTLASTS_SIGTERM) process.on('SIGTERM', () => server.close());
