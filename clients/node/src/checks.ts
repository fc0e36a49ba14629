/** Catches the slips that JavaScript would let pass. Errors show no values, which may be secret. */
import { inspect } from 'node:util';
import { isDate, isGeneratorFunction, isMap, isPromise } from 'node:util/types';
import { isDatabase } from './sql/drivers';

const warned = new Set<string>();

/** For a slip that may do no harm. */
export function warnOnce(message: string): void {
  if (warned.has(message)) return;
  warned.add(message);
  process.emitWarning(message, 'QueenWarning');
}

export function kindOf(value: unknown): string {
  if (value === undefined || value === null) return String(value);
  if (isPromise(value)) return 'a promise (is an await missing?)';
  if (typeof value !== 'object') return `a ${typeof value}`;
  const name = (value as { constructor?: { name?: string } }).constructor?.name;
  return name && name !== 'Object' ? `an instance of ${name}` : 'an object';
}

function refuse(message: string): never {
  throw new TypeError(message);
}

function isLiteral(value: unknown): value is object {
  return typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;
}

export function checkOptions(
  options: unknown, known: readonly string[], complain: (message: string) => void = refuse,
): void {
  if (isLiteral(options) && Object.keys(options).every((name) => known.includes(name))) return;
  // These come from `condition && { … }`.
  if (options === false || options === 0 || options === '') return;
  if (isDatabase(options)) refuse('expected options, not a database; a transaction belongs in using()');
  if (typeof options !== 'object' || options === null || isPromise(options) || isDate(options) || isMap(options)) {
    complain(`the options must be an object, not ${kindOf(options)}`);
    return;
  }
  for (const name of Object.keys(options)) {
    if (!known.includes(name)) complain(`unknown option "${name}"; the options are ${known.join(', ')}`);
  }
}

/** Programs that name the defaults of 1.4 get what they ask for. No other version can be chosen. */
export function checkDefaults(defaults: unknown): void {
  for (const [name, value] of [['defaults', defaults], ['QUEEN_DEFAULTS', process.env.QUEEN_DEFAULTS || undefined]]) {
    if ([undefined, null, '1.4', 1.4].includes(value as string)) continue;
    throw new RangeError(`${name as string} cannot be ${inspect(value)}; it is no longer needed, so remove it`);
  }
}

/** Copies an object literal, since the caller may reuse it while a codec is at work. */
export function checked<Options extends object>(options: Options, known: string[]): Options {
  checkOptions(options, known);
  return isLiteral(options) ? { ...options } : options;
}

/** Other libraries take the transaction last, by itself or in an object. Here the call would commit without it. */
export function lastArgument<Options>(options: Options, surplus: unknown): Options {
  if (surplus === undefined) return options;
  // As a callback of map, a bound method gets an index and the array.
  if (typeof options === 'number' && Array.isArray(surplus)) return {} as Options;
  const candidates = [surplus, ...Object.values(Object(surplus) as Record<string, unknown>)];
  if (candidates.some(isDatabase)) refuse('too many arguments; a transaction belongs in using()');
  warnOnce('an argument after the options is ignored');
  return options;
}

export function checkFunction(value: unknown, name: string): void {
  if (typeof value !== 'function') refuse(`${name} is not a function`);
  if (isGeneratorFunction(value)) refuse(`${name} is a generator, whose body would never run`);
}

/** A name, key or id. All plain objects would become the same text, and so count as duplicates. */
export function textOf(value: unknown): string {
  if (typeof value === 'string') return value;
  const text = String(value);
  if (typeof value === 'function' || Number.isNaN(value) || text.includes('[object ')) {
    refuse(`expected a string or a number, not ${Number.isNaN(value) ? 'NaN' : kindOf(value)}`);
  }
  return text;
}

export function count(value: number, name: string, most = Infinity, least = 1): number {
  if (Number.isInteger(value) && value >= least && value <= most) return value;
  const range = most < Infinity ? `from ${least} to ${most}` : `of at least ${least}`;
  throw new RangeError(`${name} must be an integer ${range}`);
}
