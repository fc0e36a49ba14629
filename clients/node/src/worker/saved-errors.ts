/** What a step has thrown, as JSON, and as a replay throws it again. */
import { isDeepStrictEqual } from 'node:util';
import { warnOnce } from '../checks';
import { toJson } from '../encoding';
import { describe } from '../errors';

export interface SavedError {
  /** A line for people. */
  error: string;
  /** The names of its class and of those above that. Without them, `value` is what was thrown. */
  classes?: string[];
  fields?: Record<string, unknown>;
  /** The fields that are errors, such as `cause`. */
  inner?: Record<string, SavedError>;
  value?: unknown;
}

const MAX_FIELD_LENGTH = 16_000;

/** Does JSON keep it as it is? That leaves out the requests in an HTTP client's errors, with their credentials. */
function isPlain(value: unknown): boolean {
  try {
    const json = toJson(value, 'the field');
    return json.length <= MAX_FIELD_LENGTH && isDeepStrictEqual(JSON.parse(json), value);
  } catch {
    return false;
  }
}

export function toSaved(thrown: unknown, depth = 3): SavedError {
  const [error = ''] = describe(thrown).split('\n');
  if (thrown === undefined || isPlain(thrown)) return { error, value: thrown };
  const own = Object(thrown) as Error & { code?: unknown };
  const classes = [];
  for (let level: unknown = own; (level = Object.getPrototypeOf(level));) classes.push(level.constructor.name);
  const [name = 'Object'] = classes;
  if (name !== 'Error' && name !== 'Object' && !Object.prototype.isPrototypeOf.call(Error, own.constructor)) {
    warnOnce(`in a replay, a step's error is no instanceof ${name}; test its name or code instead`);
  }
  const message = typeof own.message === 'string' ? describe(own.message) : error;
  const all = Object.entries({ ...own as object, name: own.name, code: own.code, cause: own.cause });
  const inner = all.filter(([, value]) => depth > 0 && value instanceof Error);
  return {
    error, classes,
    fields: { ...Object.fromEntries(all.filter(([, value]) => isPlain(value))), message },
    inner: Object.fromEntries(inner.map(([field, value]) => [field, toSaved(value, depth - 1)])),
  };
}

const classesOf = new WeakMap<object, string[]>();

/**
 * A replay knows only the names of an error's classes, and `instanceof` asks the class. Classes inherit this method
 * from Error, which gets it when the first error is replayed. For all other objects it answers as usual.
 */
function hasInstance(this: ErrorConstructor, value: object): boolean {
  if (Function.prototype[Symbol.hasInstance].call(this, value)) return true;
  if (!classesOf.get(value)?.includes(this.name)) return false;
  // This gives it the methods of the class.
  Reflect.setPrototypeOf(value, this.prototype);
  return true;
}

export function fromSaved({ error: line, classes, fields, inner = {}, value }: SavedError): unknown {
  if (!classes) return value ?? new Error(line);
  const error = Object.assign(new Error(String(fields?.message)), fields);
  for (const [field, saved] of Object.entries(inner)) Reflect.set(error, field, fromSaved(saved));
  classesOf.set(error, classes);
  if (!Object.hasOwn(Error, Symbol.hasInstance)) {
    Reflect.defineProperty(Error, Symbol.hasInstance, { value: hasInstance, configurable: true, writable: true });
  }
  return error;
}
