/** What a step has thrown, as JSON, and as a replay throws it again. */
import { isDeepStrictEqual } from 'node:util';
import { isNativeError } from 'node:util/types';
import { warnOnce } from '../checks';
import { describe } from '../errors';
import { fieldsOf, isLiteral, restore, ValueSaver } from './saved-values';

export interface SavedError {
  /** A line for people. */
  error: string;
  /** The names of its class and of those above that. Without them, `value` is what was thrown. */
  classes?: string[];
  fields?: Record<string, unknown>;
  /** The fields that are errors, such as `cause`, or lists of them. */
  inner?: Record<string, SavedError | SavedError[]>;
  /** Only in errors that 1.3 or 1.4 has saved. */
  dates?: Record<string, number>;
  value?: unknown;
}

const MAX_ERRORS = 100;
const BUILT_IN = [Error, TypeError, RangeError, SyntaxError, ReferenceError, URIError, EvalError, AggregateError];

const isError = (value: unknown) => value instanceof Error || isNativeError(value);

/** The names of a prototype's class and of those above that. */
function lineage(prototype: object | null): string[] {
  return prototype ? [prototype.constructor.name, ...lineage(Reflect.getPrototypeOf(prototype))] : [];
}

const builtIn = (classes: string[]) => BUILT_IN.find(({ prototype }) => isDeepStrictEqual(lineage(prototype), classes));

function partsOf(thrown: Partial<Error>, depth: number): Partial<SavedError> {
  const classes = lineage(Reflect.getPrototypeOf(thrown));
  const [name = 'Object'] = classes;
  const isKnown = Object.prototype.isPrototypeOf.call(Error, thrown.constructor) && Object.isExtensible(Error);
  if (name !== 'Object' && name !== 'Error' && !isKnown && !builtIn(classes)) {
    warnOnce(`in a replay, a step's error is no instanceof ${name}; test its name or code instead`);
  }
  const parts = { classes, fields: {}, inner: {} };
  const saver = new ValueSaver();
  const nested = (error: unknown) => toSaved(error, depth - 1);
  for (const [field, value] of fieldsOf(thrown, ['name', 'code'])) {
    if (isError(value)) {
      if (depth > 0) Reflect.set(parts.inner, field, nested(value));
    } else if (Array.isArray(value) && value.length > 0 && value.every(isError)) {
      if (depth > 0 && value.length <= MAX_ERRORS) Reflect.set(parts.inner, field, value.map(nested));
    } else {
      Reflect.set(parts.fields, field, saver.save(value, field));
    }
  }
  if (typeof thrown.message === 'string') Reflect.set(parts.fields, 'message', describe(thrown.message));
  return parts;
}

export function toSaved(thrown: unknown, depth = 3): SavedError {
  const [error = ''] = describe(thrown).split('\n');
  try {
    const isInstance = typeof thrown === 'object' && thrown !== null && !Array.isArray(thrown) && !isLiteral(thrown);
    return { error, ...isInstance ? partsOf(thrown, depth) : { value: new ValueSaver().save(thrown) } };
  } catch {
    return { error }; // A proxy or an iterator throws.
  }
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

export function fromSaved({ error: line, classes, fields, inner = {}, dates = {}, value }: SavedError): unknown {
  if (!classes) return value !== undefined || line === 'undefined' ? restore(value) : new Error(line);
  const error = Object.assign(new Error(line), restore(fields));
  for (const [field, time] of Object.entries(dates)) Reflect.set(error, field, new Date(time));
  for (const [field, saved] of Object.entries(inner)) {
    Reflect.set(error, field, Array.isArray(saved) ? saved.map(fromSaved) : fromSaved(saved));
  }
  const known = builtIn(classes);
  if (known) return Object.setPrototypeOf(error, known.prototype);
  classesOf.set(error, classes);
  if (!Object.hasOwn(Error, Symbol.hasInstance)) {
    Reflect.defineProperty(Error, Symbol.hasInstance, { value: hasInstance, configurable: true, writable: true });
  }
  return error;
}
