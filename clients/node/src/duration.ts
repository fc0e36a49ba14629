import { inspect } from 'node:util';

/** A number of milliseconds, or a string such as `'500 ms'`, `'30s'`, `'10 minutes'`, `'2 hours'` or `'1 day'`. */
export type Duration = number | string;

export const SECOND = 1000;
export const MINUTE = 60 * SECOND;
export const HOUR = 60 * MINUTE;
export const DAY = 24 * HOUR;

const UNITS: [RegExp, number][] = [
  [/^(ms|milliseconds?)$/, 1],
  [/^(s|secs?|seconds?)$/, SECOND],
  [/^(m|mins?|minutes?)$/, MINUTE],
  [/^(h|hours?)$/, HOUR],
  [/^(d|days?)$/, DAY],
  [/^(w|weeks?)$/, 7 * DAY],
];

export function milliseconds(duration: Duration): number {
  if (typeof duration === 'number' && Number.isFinite(duration)) return duration;
  const [, amount, name = ''] = /^(\d+(?:\.\d+)?) ?([a-z]+)$/.exec(String(duration)) ?? [];
  const unit = UNITS.find(([pattern]) => pattern.test(name));
  if (!unit) {
    throw new TypeError(`${inspect(duration)} is not a duration; use milliseconds, or a string such as '10 minutes'`);
  }
  return Number(amount) * unit[1];
}

/** The duration as the text of an SQL interval. */
export function interval(duration: Duration | undefined): string | undefined {
  return duration === undefined ? undefined : `${(milliseconds(duration) / SECOND).toFixed(3)} seconds`;
}
