/** Finds the credentials in a step's error, which anyone who lists steps could read. All libraries use these rules. */
import { isDeepStrictEqual } from 'node:util';
import { Unsaved } from './verdicts';

const NAME = String.raw`(?:(?:passw|passphrase|secret|credential|cookie)[\w-]{0,30}|auth(?:orization)?(?:[_-]?header)?`
  + '|token|jwt|pwd|dsn|conn(?:ection)?_?string|(?:api|access|private|signing|encryption)[_-]?key)';
const WHOLE_NAME = new RegExp(`${NAME}$`, 'i');
const IN_TEXT = [
  String.raw`(://[^\s/:@]*:)[^\s/"']+(@)`,
  String.raw`(https?://)[^\s/"'?#]+(@)`,
  ...['"', "'"].map((quote) => String.raw`(${NAME}["']?\s?(?:=>|[:=])\s?b?${quote})(?:[^${quote}\\]|\\.)+()`),
  String.raw`(authorization["']?[:=]\W{0,3}(?:bearer|basic) )[\w.~+/=-]+()`,
  String.raw`((?:${NAME}|[?&](?:key|sig)|signature)=)[^\s&"'\\>]+()`,
].map((pattern) => new RegExp(pattern, 'gi'));
/** Validation lists sentences under a field's name. Headers, cookies and keys have spaces too, but are none. */
const NO_SENTENCE = /^[^ ]*$|^(?:bearer|basic) |[=\n]|[a-z]\d|[a-z]{24}/i;
export const WITHHELD = { $queen: 'withheld' };

export const isCredential = (name: unknown) => typeof name === 'string' && WHOLE_NAME.test(name);
export const masked = (text: string) => IN_TEXT.reduce((rest, it) => rest.replace(it, '$1[withheld]$2'), text);

/** Takes JSON. Only texts go, so that a replay still sees which fields there are. */
export function withhold(value: unknown, isSecret = false): unknown {
  if (typeof value === 'string') {
    const text = masked(value);
    return value && (isSecret || (text !== value && /^[\w+:]+:\/\/\S+$/.test(value))) ? WITHHELD : text;
  }
  if (typeof value !== 'object' || value === null) return value;
  const pair = ([key, inner]: unknown[]): [unknown, unknown] => [
    typeof key === 'string' ? masked(key) : withhold(key, isSecret), withhold(inner, isSecret || isCredential(key))];
  if (!Array.isArray(value)) return Object.fromEntries(Object.entries(value).map(pair));
  if (isSecret && value.every((it) => typeof it === 'string' && !NO_SENTENCE.test(it))) return withhold(value);
  return value.map((item) => (Array.isArray(item) && item.length === 2 ? pair(item) : withhold(item, isSecret)));
}

function refuse(name: string): never {
  throw new Unsaved(`a replay has read "${name}" of a step's error, which is a credential and is not saved: read it `
    + 'inside the step');
}

/** Makes what was withheld throw when it is read. It is not enumerable, so that the error can still be logged. */
export function guard<T>(value: T): T {
  for (const [name, inner] of typeof value === 'object' && value !== null ? Object.entries(value) : []) {
    if (!isDeepStrictEqual(guard(inner), WITHHELD)) continue;
    Object.defineProperty(value, name, { get: () => refuse(name), enumerable: false });
    const toJSON = { value: () => Object.assign([], value), configurable: true };
    if (Array.isArray(value)) Object.defineProperty(value, 'toJSON', toJSON);
  }
  return value;
}
