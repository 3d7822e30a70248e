import { readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';

const PAUSE = 200;
const REFUSED = [400, 401, 403, 404];

/** Calls one daemon, and moves on to the next when it fails. All times are in milliseconds. */
export class Daemons {
  #current = 0;

  constructor(addresses) {
    this.addresses = addresses;
  }

  /**
   * Repeats a request until a daemon answers or refuses it, or until the deadline on the clock of `performance.now()`.
   * The timeout is for each try. Returns the answer, with `sent`: when the last try was sent.
   */
  async call(method, request, timeout, deadline = Infinity) {
    const headers = {};
    for (;;) {
      const [sent, index] = [performance.now(), this.#current];
      try {
        const limit = Math.min(timeout, deadline - sent);
        return { ...(await post(this.addresses[index], method, request, limit, headers)), sent };
      } catch (error) {
        if (REFUSED.includes(error.status) || performance.now() + PAUSE >= deadline) throw error;
        // After a restart of all servers, this reclaims a lease. It is valid, as the deadline has not passed.
        if (error.recovery) headers['majorityd-recovery'] = error.recovery;
        console.error(`${method}: ${error.cause ?? error.message}; trying again`);
      }
      this.#current = (index + 1) % this.addresses.length;
      await sleep(PAUSE);
    }
  }
}

async function post(address, method, request, timeout, more) {
  const milliseconds = Math.max(1, Math.floor(timeout));
  const headers = { 'content-type': 'application/json', 'connect-timeout-ms': milliseconds, ...more };
  // For TLS, an address begins with https://, and NODE_EXTRA_CA_CERTS names a file of certificates.
  const [hasTls, tokenFile] = [address.startsWith('https://'), process.env.MAJORITYD_TOKEN_FILE];
  // The file is read for each call, so that its token can be replaced.
  if (hasTls && tokenFile) headers.authorization = `Bearer ${(await readFile(tokenFile, 'utf8')).trim()}`;
  const response = await fetch(`${hasTls ? '' : 'http://'}${address}/majority.v1.${method}`, {
    method: 'POST',
    headers,
    body: JSON.stringify(request),
    signal: AbortSignal.timeout(milliseconds),
  });
  if (!response.ok) {
    // An error without a reason is from a proxy, and need not be JSON.
    const reason = response.headers.get('majorityd-reason');
    const message = reason ? `${reason}: ${(await response.json()).message}` : `HTTP status ${response.status}`;
    const recovery = response.headers.get('majorityd-recovery');
    throw Object.assign(new Error(message), { reason, recovery, status: response.status });
  }
  const answer = await response.json();
  // A call for one item can have its error inside the answer.
  if (answer.results?.[0].error) throw new Error(answer.results[0].error.message);
  return answer;
}
