/** The fields of a saved error, as JSON: what is small and public, and neither a request nor a credential. */
import { EventEmitter } from 'node:events';
import { isAnyArrayBuffer, isDate, isMap, isPromise, isSet } from 'node:util/types';
import { ignore } from '../errors';
import { ExactNumber, stringify } from '../json';

const MAX_LENGTH = 16_000;
const MAX_FIELDS = 1000;
const MAX_DEPTH = 32;
const MAX_OBJECTS = 20_000;

const SECRET = /authorization|cookie|passw|secret|credential|api.?key|token$|^auth$|^req(uest)?$|^__proto__$/i;
/** Clients keep their requests and connections under these names. */
const SETUP = /^(config|options|client)$/;
const URL_WITH_PASSWORD = /:\/\/[^\s/@:]*:[^\s/@]+@/;
const UNSTORABLE = /\0|\p{Surrogate}/u;
/** The other fields of a response lead to its request and its socket. */
const OF_RESPONSE = ['status', 'statusCode', 'statusText', 'statusMessage', 'ok', 'headers', 'body', 'data'];

type Fields = Record<string, unknown>;

export const isLiteral = (value: object) => [Object.prototype, null].includes(Reflect.getPrototypeOf(value));
const lengthOf = (saved: unknown) => stringify(saved)?.length ?? 0;
const tagged = (kind: string, value: unknown) => (value === undefined ? undefined : { $queen: kind, value });

function read(object: object, name: string): unknown {
  try {
    const value: unknown = Reflect.get(object, name);
    // A getter's rejection would end the process.
    if (isPromise(value)) value.catch(ignore);
    return value;
  } catch {
    return undefined;
  }
}

const isResponse = (value: object) => !isLiteral(value) && !(value instanceof Error) && 'headers' in value
  && typeof (read(value, 'status') ?? read(value, 'statusCode')) === 'number';

function isRequest(value: object, name: string): boolean {
  if (Array.isArray(value)) return false;
  if (SETUP.test(name)) return !isLiteral(value) || 'method' in value || 'headers' in value;
  return typeof read(value, 'method') === 'string' && 'headers' in value && !('status' in value);
}

/** Its own fields, also hidden ones, and the getters of its classes. */
export function fieldsOf(object: object, also: string[] = []): [string, unknown][] {
  const names = new Set([...also, ...Object.getOwnPropertyNames(object)]);
  for (let above = Reflect.getPrototypeOf(object); above; above = Reflect.getPrototypeOf(above)) {
    for (const [name, descriptor] of Object.entries(Object.getOwnPropertyDescriptors(above))) {
      if ('get' in descriptor) names.add(name);
    }
  }
  return (isResponse(object) ? OF_RESPONSE : [...names].slice(0, MAX_FIELDS))
    .filter((name) => name !== 'stack').map((name) => [name, read(object, name)]);
}

/** Saves the values of one error. Each method returns undefined for what it leaves out. */
export class ValueSaver {
  /** An object that is still being saved has no value here, which cuts a cycle. */
  private readonly objects = new Map<object, unknown>();

  save(value: unknown, name = '', depth = 0, isInInstance = false): unknown {
    if (SECRET.test(name) || UNSTORABLE.test(name)) return undefined;
    switch (typeof value) {
      case 'string':
        return value.length > MAX_LENGTH || UNSTORABLE.test(value) || URL_WITH_PASSWORD.test(value) ? undefined : value;
      case 'number':
        return Number.isFinite(value) ? value : tagged('number', String(value));
      case 'bigint':
        return tagged('bigint', String(value));
      case 'boolean':
        return value;
      case 'object':
        if (value === null || value instanceof ExactNumber) return value;
        if (isRequest(value, name)) return undefined;
        if (!this.objects.has(value) && depth < MAX_DEPTH && this.objects.size < MAX_OBJECTS) {
          this.objects.set(value, undefined).set(value, this.object(value, name, depth + 1, isInInstance));
        }
        return this.objects.get(value);
      default:
        return undefined;
    }
  }

  private object(value: object, name: string, depth: number, isInInstance: boolean): unknown {
    if (isDate(value)) return tagged('date', String(value.getTime()));
    if (Array.isArray(value)) return this.list(value, depth, isInInstance);
    if (isSet(value)) return tagged('set', this.list(value, depth, isInInstance));
    if (isMap(value)) {
      const entries = [...value].filter(([key]) => typeof key !== 'string' || !SECRET.test(key));
      return tagged('map', this.list(entries, depth, isInInstance));
    }
    if (name === 'headers' && Symbol.iterator in value) {
      return tagged('headers', this.fields([...value as Iterable<[string, unknown]>], depth, true));
    }
    const isOwn = isLiteral(value);
    // One level of instances keeps a response or a detail, but no path through the application's objects.
    const isOpaque = isInInstance || value instanceof EventEmitter || Symbol.asyncIterator in value
      || Symbol.iterator in value || isAnyArrayBuffer(value) || isPromise(value);
    if (!isOwn && isOpaque && !isResponse(value)) return undefined;
    return this.fields(fieldsOf(value), depth, isInInstance || !isOwn);
  }

  /** A part of a list would mislead, so it is kept whole or not at all. */
  private list(values: Iterable<unknown>, depth: number, isInInstance: boolean): unknown[] | undefined {
    const list = [];
    let length = 1;
    for (const value of values) {
      const saved = this.save(value, '', depth, isInInstance);
      if (saved === undefined || (length += lengthOf(saved) + 1) > MAX_LENGTH) return undefined;
      list.push(saved);
    }
    return list;
  }

  /** The smallest come first, so that a long body does not cost a response its status. */
  private fields(fields: [string, unknown][], depth: number, isInInstance: boolean): Fields {
    let length = 1;
    return Object.fromEntries(fields
      .map(([name, value]) => ({ name, saved: this.save(value, name, depth, isInInstance) }))
      .filter(({ saved }) => saved !== undefined)
      .map(({ name, saved }) => ({ name, saved, size: name.length + lengthOf(saved) + 4 }))
      .sort((one, other) => one.size - other.size)
      .filter(({ size }) => (length += size) <= MAX_LENGTH)
      .map(({ name, saved }) => [name, saved]));
  }
}

/** Clients offer headers as fields, or through these methods. */
function headersOf(fields: Fields): Fields {
  const get = (name: string) => (
    Object.entries(fields).find(([own]) => own.toLowerCase() === name.toLowerCase())?.[1] ?? null);
  return Object.defineProperties({ ...fields }, {
    get: { value: get }, has: { value: (name: string) => get(name) !== null },
  });
}

export function restore(saved: unknown): unknown {
  if (Array.isArray(saved)) return saved.map(restore);
  if (typeof saved !== 'object' || saved === null || saved instanceof ExactNumber) return saved;
  const fields = Object.fromEntries(Object.entries(saved).map(([name, value]) => [name, restore(value)]));
  switch (fields.$queen) {
    case 'number': return Number(fields.value);
    case 'bigint': return BigInt(fields.value as string);
    case 'date': return new Date(Number(fields.value));
    case 'set': return new Set(fields.value as unknown[]);
    case 'map': return new Map(fields.value as [unknown, unknown][]);
    case 'headers': return headersOf(fields.value as Fields);
    default: return fields;
  }
}
