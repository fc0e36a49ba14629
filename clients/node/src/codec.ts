/** Codecs, and the envelope in which all of queen's libraries store what a codec has encoded. */
import { isUint8Array } from 'node:util/types';
import { kindOf } from './checks';
import { toBuffer, toJson, type Encoded } from './encoding';
import { parse } from './json';
import { Postpone, Retry } from './signals';
import type { Begin } from './sql/database';
import type { Codec, JobInfo } from './types';

interface Envelope {
  queen_codec: string;
  json?: string;
  bytes?: string;
}

export class DecodeError extends Error {
  override name = 'DecodeError';

  constructor({ queen_codec: name }: Envelope, reason: string, options?: ErrorOptions) {
    super(`could not decode the message with codec ${JSON.stringify(name.slice(0, 255))}: ${reason}`, options);
  }
}

const utf8 = new TextDecoder('utf-8', { fatal: true });

export function checkCodec(codec: unknown): Codec | undefined {
  if (codec === undefined || codec === null) return undefined;
  const { name, encode, decode } = codec as Record<string, unknown>;
  if (name && typeof name === 'string' && typeof encode === 'function' && typeof decode === 'function') {
    return codec as Codec;
  }
  throw new TypeError(`a codec needs a name and the methods encode and decode; got ${kindOf(codec)} without them`);
}

function envelopeOf({ name }: Codec, plain: Encoded, encoded: unknown): Encoded {
  if (encoded === null) return plain;
  // Undefined is refused, or a forgotten return would store the plaintext.
  if (!isUint8Array(encoded)) {
    throw new TypeError(`encode of codec ${JSON.stringify(name)} must return bytes or null, not ${kindOf(encoded)}`);
  }
  const member = plain.json === undefined ? 'bytes' : 'json';
  return { json: `{"queen_codec":${toJson(name, 'the name')},"${member}":"${toBuffer(encoded).toString('base64')}"}` };
}

/** Returns a promise only if the codec does. */
export function seal(codec: Codec, plain: Encoded): Encoded | Promise<Encoded> {
  const { json, base64 = '' } = plain;
  const encoded = codec.encode(json === undefined ? Buffer.from(base64, 'base64') : Buffer.from(json));
  if (!('then' in Object(encoded))) return envelopeOf(codec, plain, encoded);
  return Promise.resolve(encoded).then((bytes) => envelopeOf(codec, plain, bytes));
}

/** Begins the call at once, so that it belongs to the transaction that is current, however long the codec takes. */
export async function sendSealed<Calls, T>(
  codec: Codec | undefined, plain: Encoded[], begin: Begin<Calls>,
  send: (calls: Calls, messages: Encoded[]) => Promise<T>,
): Promise<T> {
  const sealed = codec ? plain.map((message) => seal(codec, message)) : plain;
  if (!sealed.some((message) => message instanceof Promise)) return send(begin(), sealed as Encoded[]);
  const calls = new Promise<Calls>((resolve) => { resolve(begin(true)); });
  return send(...await Promise.all([calls, Promise.all(sealed as Promise<Encoded>[])]));
}

export function isEnvelope(stored: unknown): stored is Envelope {
  const envelope = stored as Partial<Envelope> | null | undefined;
  return typeof envelope?.queen_codec === 'string' && typeof (envelope.json ?? envelope.bytes) === 'string'
    && Object.keys(envelope).length === 2;
}

/** Returns what is in an envelope, and anything else as it is. Throws a DecodeError, a Retry or a Postpone. */
export async function unseal(codec: Codec | undefined, stored: unknown): Promise<unknown> {
  if (!isEnvelope(stored)) return stored;
  if (codec?.name !== stored.queen_codec) {
    throw new DecodeError(stored, codec ? `the configured codec is "${codec.name}"` : 'no codec is configured');
  }
  const base64 = stored.json ?? stored.bytes ?? '';
  const encoded = Buffer.from(base64, 'base64');
  // Node skips invalid characters.
  if (encoded.toString('base64') !== base64) throw new DecodeError(stored, 'it is not valid base64');
  let bytes: unknown;
  try {
    bytes = await codec.decode(encoded);
  } catch (error) {
    if (error instanceof Retry || error instanceof Postpone) throw error;
    // Its text may quote a key, so only onError gets it.
    throw new DecodeError(stored, `decode threw ${kindOf(error)}`, { cause: error });
  }
  if (!isUint8Array(bytes)) throw new DecodeError(stored, `decode must return bytes, not ${kindOf(bytes)}`);
  try {
    return stored.json === undefined ? toBuffer(bytes) : parse(utf8.decode(bytes));
  } catch {
    // The parser's error quotes the plaintext.
    throw new DecodeError(stored, 'the decoded bytes are not JSON');
  }
}

/** For calls that only look: they show an envelope that cannot be opened. */
export function peek(codec: Codec | undefined, stored: unknown): Promise<unknown> {
  return unseal(codec, stored).catch(() => stored);
}

export async function peekJob(codec: Codec | undefined, job: JobInfo): Promise<JobInfo> {
  return { ...job, message: await peek(codec, job.message), result: await peek(codec, job.result) };
}
