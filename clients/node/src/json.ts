/** JSON whose numbers keep their digits. Before Node 21, the built-in functions neither show nor take them. */
import { randomUUID } from 'node:crypto';

export type Replacer = (this: Record<string, unknown>, key: string, value: unknown) => unknown;

/** How often an ExactNumber has been written as JSON. */
let written = 0;

/** A number that is no plain integer, and that a float would change. `String(value)` returns its digits. */
export class ExactNumber {
  constructor(readonly digits: string) {
    if (!/^-?(0|[1-9]\d*)(\.\d+)?(e[+-]?\d+)?$/i.test(digits)) throw new TypeError('expected the digits of a number');
    Object.freeze(this);
  }

  toString(): string {
    return this.digits;
  }

  valueOf(): never {
    throw new TypeError('a float would change this number; pass String(value) to a library for decimals');
  }

  /** Only pg-queen itself writes it as a number. */
  toJSON(): string {
    written++;
    return this.digits;
  }

  /** @internal For a parameter of node-postgres. */
  toPostgres(): string {
    return this.digits;
  }
}

/** On its way through JSON.parse or JSON.stringify, such a number is a string that begins with this. */
const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}([^"]+)"`, 'g');
/** A float keeps 15 digits, and all integers below 9e15. This may also match within a string. */
const LONG_NUMBER = /(?:^|[:,[\s])(-?(?:\d[\d.]{16}|9\d{15}|\d[\d.]{0,15}[eE])[\d.eE+-]*)/g;
/** Each number that a float would change matches one of these. Spelt out, they let the search skip ahead. */
const MANY_DIGITS = new RegExp(`${'[\\d.]'.repeat(16)}[\\d.eE]|9${'\\d'.repeat(15)}`);
const LARGE_EXPONENT = /[eE][+-]?\d\d\d+(?:[,\]}\s]|$)/;
const TOKEN = /\\.|"|-?\d[\d.eE+-]*/g;

/** The same text for all spellings of a magnitude. */
function normal(number: string): string {
  const [, whole = '', fraction = '', exponent = '0'] = /(\d+)\.?(\d*)(?:e(.+))?/i.exec(number) ?? [];
  const digits = (whole + fraction).replace(/^0+/, '');
  let end = digits.length;
  while (digits[end - 1] === '0') end--;
  return digits && `${digits.slice(0, end)}e${Number(exponent) - fraction.length + digits.length}`;
}

/** @internal Does its float print as the same value? */
export function fitsFloat(number: string): boolean {
  const printed = String(Number(number));
  return printed === number || normal(printed) === normal(number);
}

function mayLoseDigits(text: string): boolean {
  if (!MANY_DIGITS.test(text) && !LARGE_EXPONENT.test(text)) return false;
  LONG_NUMBER.lastIndex = 0;
  for (let match; (match = LONG_NUMBER.exec(text));) if (!fitsFloat(match[1] as string)) return true;
  return false;
}

/** @internal A number that a float would change becomes a BigInt or an ExactNumber. */
export function parse(text: string): unknown {
  const plain: unknown = JSON.parse(text);
  if (!mayLoseDigits(text)) return plain;
  let isInString = false;
  const root = [JSON.parse(text.replace(TOKEN, (token) => {
    if (token === '"') isInString = !isInString;
    return isInString || token === '"' || fitsFloat(token) ? token : `"${MARK}${token}"`;
  })) as unknown];
  // A reviver would overflow the stack on a deeply nested message, and so fail all that came with it.
  const pending: object[] = [root];
  for (let parent; (parent = pending.pop());) {
    for (const [key, value] of Object.entries(parent) as [string, unknown][]) {
      if (typeof value === 'object' && value !== null) pending.push(value);
      if (typeof value !== 'string' || !value.startsWith(MARK)) continue;
      const digits = value.slice(MARK.length);
      Reflect.set(parent, key, /[.e]/i.test(digits) ? new ExactNumber(digits) : BigInt(digits));
    }
  }
  return root[0];
}

/** @internal Writes a BigInt or an ExactNumber as a number. Only if there is one, it uses `slow` as the replacer. */
export function stringify(value: unknown, replacer?: Replacer, slow = replacer): string | undefined {
  const before = written;
  try {
    const text = JSON.stringify(value, replacer);
    if (written === before) return text;
  } catch {
    // Unless a BigInt was the cause, it is thrown again.
  }
  const marked = JSON.stringify(value, function mark(this: Record<string, unknown>, key, given: unknown) {
    const own = this[key] instanceof ExactNumber ? this[key] : slow ? slow.call(this, key, given) : given;
    return typeof own === 'bigint' || own instanceof ExactNumber ? MARK + own.toString() : own;
  }) as string | undefined;
  return marked?.replace(MARKED, '$1');
}
