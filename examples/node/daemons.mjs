import { readFile } from 'node:fs/promises';
import http from 'node:http';
import https from 'node:https';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const PAUSE = 200;
const REFUSED = [400, 401, 403, 404, 422, 501];
const UNSENT = ['ECONNREFUSED', 'ENOTFOUND', 'ENOENT'];
// These reasons hold for all tries of a call.
const DECIDED = /^(LEASE_LOST|PRECONDITION_FAILED|FENCED|NOT_AN_INTEGER|INTEGER_OVERFLOW|REQUEST_ID_REUSED)$/;

/** Calls one daemon, and moves on to the next when it fails. All times are in milliseconds. */
export class Daemons {
  #current = 0;

  /** Each address is HOST:PORT, or begins with http://, https:// or unix://. */
  constructor(addresses = (process.env.MAJORITYD_ENDPOINT || '127.0.0.1:7480').split(',')) {
    this.addresses = addresses;
  }

  /**
   * Repeats a request until a daemon answers or refuses it, or until the deadline on the clock of `performance.now()`.
   * The timeout is for each try. Returns the answer, with `sent`: when the last try was sent, and `isRepeat`: whether
   * an earlier one may have been applied.
   * Once the signal `stopping` is aborted, it begins no further try, and returns undefined.
   */
  async call(method, request, timeout, deadline = Infinity, stopping = undefined) {
    const headers = {};
    while (!stopping?.aborted) {
      const [sent, index] = [performance.now(), this.#current];
      try {
        const limit = Math.min(timeout, deadline - sent);
        const answer = await post(this.addresses[index], method, request, limit, headers);
        return { ...answer, sent, isRepeat: 'majorityd-repeat' in headers };
      } catch (error) {
        // After a try that may have been applied, all others must say that they are repeats.
        if (error.outcome !== 'not-applied' && !UNSENT.includes(error.code)) headers['majorityd-repeat'] = true;
        const isFinal = error.final || (headers['majorityd-repeat'] && lacksId(method, request));
        if (REFUSED.includes(error.status) || isFinal || performance.now() + PAUSE >= deadline) {
          if (!headers['majorityd-repeat'] || DECIDED.test(error.reason)) throw error;
          throw Object.assign(new Error(`the call may have been applied: ${error.message}`), { isUnknown: true });
        }
        // After a restart of all servers, this reclaims a lease. It is valid, as the deadline has not passed.
        if (error.recovery && deadline < Infinity) headers['majorityd-recovery'] = error.recovery;
        console.error(`${method}: ${error.cause ?? error.message}; trying again`);
      }
      this.#current = (index + 1) % this.addresses.length;
      await sleep(PAUSE);
    }
  }
}

/** Whether a repeat could put an item twice, or write a key twice. */
function lacksId(method, request) {
  const parts = /\/(Put|Set|BatchSet|Delete|Increment|Touch)$/.test(method) ? (request.items ?? [request]) : [];
  return parts.some((part) => !part.id && !part.requestId);
}

async function post(address, method, request, timeout, more) {
  const milliseconds = Math.max(1, Math.floor(timeout));
  const headers = { 'content-type': 'application/json', 'connect-timeout-ms': milliseconds, ...more };
  // For TLS, an address begins with https://, and NODE_EXTRA_CA_CERTS names a file of certificates.
  const [hasTls, tokenFile] = [address.startsWith('https://'), process.env.MAJORITYD_TOKEN_FILE];
  const socketPath = address.match(/^unix:\/\/(.*)/)?.[1];
  // The file is read for each call, so that its token can be replaced.
  if ((hasTls || socketPath) && tokenFile) {
    headers.authorization = `Bearer ${(await readFile(tokenFile, 'utf8')).trim()}`;
  }
  const origin = socketPath ? 'http://localhost' : address.includes('://') ? address : `http://${address}`;
  const options = { method: 'POST', headers, socketPath, signal: AbortSignal.timeout(milliseconds) };
  const response = await new Promise((resolve, reject) => {
    const call = (hasTls ? https : http).request(new URL(`/majority.v1.${method}`, origin), options, resolve);
    call.on('error', reject).end(JSON.stringify(request));
  });
  const [status, header] = [response.statusCode, (name) => response.headers[`majorityd-${name}`]];
  const [reason, outcome, final, recovery] = ['reason', 'outcome', 'final', 'recovery'].map(header);
  // An error without a reason is from a proxy, and need not be JSON.
  const answer = status === 200 || reason ? await json(response) : (response.resume(), {});
  const errors = (answer.results ?? answer.entries ?? [])
    .flatMap(({ error }, at) => (error ? `entry ${at}: ${error.message}` : [])).join('; ');
  if (status === 200 && !errors) return answer;
  const message = reason ? `${reason}: ${errors || answer.message}` : errors || `HTTP status ${status}`;
  // A batch that has partly succeeded is not repeated. It has the status 422, or 200 from a daemon of 1.2.
  throw Object.assign(new Error(message), { reason, outcome, final: final || status === 200, recovery, status });
}
