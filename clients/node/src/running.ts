/** What clients know of the handlers that run in their process. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { isDeepStrictEqual } from 'node:util';
import { decode, encode } from './encoding';
import { parse } from './json';
import type { Codec } from './types';

/** The codec of the calling handler's worker. A store slows down all promises, so none is entered without a codec. */
export const workerCodec = new AsyncLocalStorage<Codec>();

/** A Set that changes with every job would keep the garbage collector busy. */
const calls: RunningCall[] = [];
let started = 0;

export class RunningCall {
  readonly number = ++started;
  /** The ids of the jobs whose successors were dropped as their duplicates. */
  duplicates?: Set<string>;
  private index = calls.push(this) - 1;

  constructor(readonly jobs: readonly { id: string; message: unknown }[]) {}

  end(): void {
    const last = calls.pop() as RunningCall;
    if (last === this) return;
    last.index = this.index;
    calls[last.index] = last;
  }
}

/** An equal message is an ordinary duplicate, unless it is the handler's own object, which it may have changed. */
function isSuccessor(sent: unknown, running: unknown): boolean {
  if (sent === running) return Object(sent) === sent;
  try {
    const { json = 'null', base64 } = encode(sent);
    return !isDeepStrictEqual(decode(parse(json), base64), running);
  } catch {
    return false; // The caller has changed it since the enqueue, which has succeeded.
  }
}

/** A job that enqueues its successor under its own dedup key gets only its own id back. */
export function noteDuplicates(messages: readonly unknown[], enqueue: Promise<string[]>): Promise<string[]> {
  if (calls.length === 0) return enqueue;
  // A new job may start before its enqueue has returned.
  const latest = started;
  return enqueue.then((ids) => {
    const sent = new Map(ids.map((id, i) => [id, messages[i]]));
    for (const call of calls) {
      if (call.number > latest) continue;
      for (const { id, message } of call.jobs) {
        if (sent.has(id) && isSuccessor(sent.get(id), message)) (call.duplicates ??= new Set()).add(id);
      }
    }
    return ids;
  });
}
