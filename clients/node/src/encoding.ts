import {
  isAnyArrayBuffer, isDate, isMap, isNativeError, isPromise, isRegExp, isSet, isUint8Array,
} from 'node:util/types';
import { messageOf } from './errors';
import { fitsFloat, stringify, type Replacer } from './json';

// JSON.stringify writes NUL and unpaired surrogates as escapes, and PostgreSQL refuses both.
const UNSTORABLE = /(?<!\\)(?:\\\\)*\\u(?:0000|d[89a-f])/;

function refuseLoss(this: Record<string, unknown>, key: string, value: unknown): unknown {
  if (value === null && isDate(this[key])) throw new Error('an invalid Date would become null');
  if (typeof value === 'number' && !Number.isFinite(value)) throw new Error(`${value} would become null`);
  if (typeof value !== 'object' || value === null) return value;
  if (isMap(value) || isSet(value) || isPromise(value) || isAnyArrayBuffer(value)
    || ((isNativeError(value) || isRegExp(value)) && Object.keys(value).length === 0)) {
    throw new Error(`${Object.prototype.toString.call(value)} would become {}`);
  }
  return value;
}

/**
 * Drivers and ORMs return these for counts, for bigint columns, and for the time `infinity`. A small BigInt would
 * otherwise come back as a float. A large one may be a number of the job's message, and comes back as it is.
 */
function spellOut(this: Record<string, unknown>, key: string, value: unknown): unknown {
  const isBeyondJson = typeof value === 'bigint' ? fitsFloat(String(value)) : value === Infinity || value === -Infinity;
  return isBeyondJson ? String(value) : refuseLoss.call(this, key, value);
}

/** JSON that PostgreSQL accepts. Checking it here keeps a bad value from aborting the caller's transaction. */
export function toJson(value: unknown, what: string, replacer?: Replacer, slow = replacer): string {
  try {
    const text = stringify(value, replacer, slow);
    if (text === undefined) throw new Error(`its type is ${typeof value}`);
    // A replacer is slow, so it runs only where something may have been lost.
    if (!replacer && (text.includes('null') || text.includes('{}'))) stringify(value, refuseLoss);
    if (text.includes('\\u') && UNSTORABLE.test(text)) {
      throw new Error('a string has a NUL or an unpaired surrogate');
    }
    return text;
  } catch (error) {
    const advice = what === 'the message' ? 'convert that value, or send a Buffer' : 'convert that value';
    throw new TypeError(`${what} cannot be stored as JSON: ${messageOf(error)}; ${advice}`, { cause: error });
  }
}

/** Unlike a message, a result comes when the work is done, so what can be kept as text is not refused. */
export function resultToJson(value: unknown, what: string): string {
  try {
    return toJson(value, what, undefined, spellOut);
  } catch {
    return toJson(value, what, spellOut);
  }
}

/** A message as either JSON or bytes in base64. */
export interface Encoded {
  json?: string;
  base64?: string;
}

export function toBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

export function encode(message: unknown): Encoded {
  if (isUint8Array(message)) return { base64: toBuffer(message).toString('base64') };
  return { json: toJson(message, 'the message') };
}

export function decode(message: unknown, base64: string | null | undefined): unknown {
  return typeof base64 === 'string' ? Buffer.from(base64, 'base64') : message ?? null;
}
