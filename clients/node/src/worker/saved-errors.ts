/** What a step has thrown, as JSON, and as a replay throws it again. */
import { isDeepStrictEqual } from 'node:util';
import { isDate, isNativeError, isPromise, isSet } from 'node:util/types';
import { warnOnce } from '../checks';
import { toJson } from '../encoding';
import { describe, ignore } from '../errors';
import { guard, isCredential, masked, withhold, WITHHELD } from './credentials';

export interface SavedError {
  /** A line for people. */
  error: string;
  /** The names of its class and of those above that. Without them, `value` is what was thrown. */
  classes?: string[];
  fields?: Record<string, unknown>;
  /** The fields that are errors, such as `cause`, or lists of them. */
  inner?: Record<string, SavedError | SavedError[]>;
  dates?: Record<string, number>;
  sets?: Record<string, unknown[]>;
  responses?: Record<string, Parts>;
  headers?: Record<string, unknown>;
  value?: unknown;
}

type Parts = Omit<SavedError, 'error'>;

const MAX_FIELD_LENGTH = 16_000;
const MAX_ERRORS = 100;
const BUILT_IN = [Error, TypeError, RangeError, SyntaxError, ReferenceError, URIError, EvalError, AggregateError];
/** The other fields of a response lead to its request and its socket. */
const OF_RESPONSE = ['status', 'statusCode', 'statusText', 'statusMessage', 'ok'];
const SECRET_HEADER = /auth|cookie|passw|secret|credential|session|key$|token$/i;

const isObject = (value: unknown) => typeof value === 'object' && value !== null;

/** Does JSON keep it as it is? That leaves out the requests in an HTTP client's errors, with their credentials. */
function isPlain(value: unknown): boolean {
  // JSON would run the code of an instance, in vain.
  if (isObject(value) && !Array.isArray(value) && Reflect.getPrototypeOf(value) !== Object.prototype) return false;
  try {
    const json = toJson(value, 'the field');
    return json.length <= MAX_FIELD_LENGTH && isDeepStrictEqual(JSON.parse(json), value);
  } catch {
    return false;
  }
}

const plainOf = (entries: (readonly [string, unknown])[]) => (
  withhold(Object.fromEntries(entries.filter(([, value]) => isPlain(value)))) as Record<string, unknown>);

const isError = (value: unknown): boolean => value instanceof Error || isNativeError(value);

/** The names of a prototype's class and of those above that. */
function lineage(prototype: object | null): string[] {
  return prototype ? [prototype.constructor.name, ...lineage(Reflect.getPrototypeOf(prototype))] : [];
}

const builtIn = (classes: string[]) => BUILT_IN.find(({ prototype }) => isDeepStrictEqual(lineage(prototype), classes));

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

const isResponse = (value: object, field: string) => (field === 'response' || 'headers' in value)
  && typeof (read(value, 'status') ?? read(value, 'statusCode')) === 'number';

function headersOf(headers: unknown): Parts['headers'] {
  if (!isObject(headers)) return undefined;
  const all = Symbol.iterator in headers ? [...headers as Iterable<[string, unknown]>] : Object.entries(headers);
  return plainOf(all.filter(([name]) => !SECRET_HEADER.test(name)));
}

function responseOf(response: object): Parts {
  const fields = OF_RESPONSE.map((name) => [name, read(response, name)] as const);
  // A getter could read from the network.
  for (const name of ['body', 'data']) fields.push([name, Object.getOwnPropertyDescriptor(response, name)?.value]);
  return { fields: plainOf(fields), headers: headersOf(read(response, 'headers')) };
}

/** These include getters, and fields that are inherited or not enumerable. A response's URL may have a key. */
function namesOf(object: object | null): string[] {
  const all = object ? [...Object.getOwnPropertyNames(object), ...namesOf(Reflect.getPrototypeOf(object))] : [];
  return all.filter((name) => !['stack', '__proto__', 'url'].includes(name));
}

function partsOf(thrown: Partial<AggregateError> & { code?: unknown }, depth: number): Parts {
  const classes = lineage(Reflect.getPrototypeOf(thrown));
  const [name = 'Object'] = classes;
  const isKnown = Object.prototype.isPrototypeOf.call(Error, thrown.constructor) && Object.isExtensible(Error);
  if (name !== 'Object' && name !== 'Error' && !isKnown && !builtIn(classes)) {
    warnOnce(`in a replay, a step's error is no instanceof ${name}; test its name or code instead`);
  }
  const parts = { classes, fields: {}, inner: {}, dates: {}, sets: {}, responses: {} };
  const open = { ...thrown, name: thrown.name, code: thrown.code, cause: thrown.cause, errors: thrown.errors };
  const hidden = Object.fromEntries(namesOf(thrown).map((field) => [field, read(thrown, field)]));
  const nested = (error: unknown) => toSaved(error, depth - 1);
  for (const [field, value] of Object.entries<unknown>({ ...hidden, ...open })) {
    const isOpen = Object.hasOwn(open, field);
    const clean = (json: unknown) => withhold(json, isCredential(field));
    if (isPlain(value) && (isOpen || !isObject(value))) Reflect.set(parts.fields, field, clean(value));
    else if (isDate(value)) Reflect.set(parts.dates, field, value.getTime());
    else if (isSet(value) && isPlain([...value])) {
      if (isDeepStrictEqual(clean([...value]), [...value])) Reflect.set(parts.sets, field, [...value]);
      else Reflect.set(parts.fields, field, WITHHELD);
    } else if (field === 'headers') Reflect.set(parts, field, headersOf(value));
    else if (depth > 0 && isOpen && isError(value)) Reflect.set(parts.inner, field, nested(value));
    else if (depth > 0 && isOpen && Array.isArray(value) && value.length <= MAX_ERRORS && value.every(isError)) {
      Reflect.set(parts.inner, field, value.map(nested));
    } else if (isObject(value) && isResponse(value, field)) Reflect.set(parts.responses, field, responseOf(value));
  }
  if (typeof thrown.message === 'string') Reflect.set(parts.fields, 'message', masked(describe(thrown.message)));
  return parts;
}

export function toSaved(thrown: unknown, depth = 3): SavedError {
  const [error = ''] = masked(describe(thrown)).split('\n');
  if (thrown === undefined || isPlain(thrown)) {
    return { error, value: typeof thrown === 'string' ? masked(thrown) : withhold(thrown) };
  }
  try {
    return { error, ...partsOf(Object(thrown) as Error, depth) };
  } catch {
    return { error }; // One of its getters throws.
  }
}

function restore({ fields, inner = {}, dates = {}, sets = {}, responses = {}, headers }: Parts): object {
  const all = { ...fields };
  for (const [field, time] of Object.entries(dates)) all[field] = new Date(time);
  for (const [field, values] of Object.entries(sets)) all[field] = new Set(values);
  for (const [field, response] of Object.entries(responses)) all[field] = restore(response);
  for (const [field, saved] of Object.entries(inner)) {
    all[field] = Array.isArray(saved) ? saved.map(fromSaved) : fromSaved(saved);
  }
  // Clients offer headers as fields, or through these methods.
  const copy = { ...headers };
  const get = (name: string) => copy[name.toLowerCase()] ?? null;
  const methods = { get: { value: get }, has: { value: (name: string) => get(name) !== null } };
  return headers ? { ...all, headers: Object.defineProperties(copy, methods) } : all;
}

const classesOf = new WeakMap<object, string[]>();
const usualHasInstance = Function.prototype[Symbol.hasInstance];

/**
 * A replay in another process knows only the names of an error's classes, and `instanceof` tells nobody but the class
 * what it looks for. Classes inherit this method from Error, which gets it when the first error that needs it is
 * replayed. For all other objects it answers as usual.
 */
function hasInstance(this: ErrorConstructor, value: object): boolean {
  if (usualHasInstance.call(this, value)) return true;
  const saved = classesOf.get(value);
  if (!saved) return false;
  const asked = lineage(this.prototype);
  if (asked.length === 0 || !isDeepStrictEqual(saved.slice(-asked.length), asked)) return false;
  // This gives it the methods of the class.
  Reflect.setPrototypeOf(value, this.prototype);
  return true;
}

export function fromSaved({ error: line, classes, value, ...parts }: SavedError): unknown {
  if (!classes) return value !== undefined || line === 'undefined' ? guard(value) : new Error(line);
  const error = guard(Object.assign(new Error(line), restore(parts)));
  const known = builtIn(classes);
  if (known) return Object.setPrototypeOf(error, known.prototype);
  classesOf.set(error, classes);
  if (!Object.hasOwn(Error, Symbol.hasInstance)) {
    Reflect.defineProperty(Error, Symbol.hasInstance, { value: hasInstance, configurable: true, writable: true });
  }
  return error;
}
