/** How far a job is. Heartbeats carry it to the server, which keeps it in a header. */
import { kindOf } from './checks';
import type { JobProgress, MessageHeaders } from './types';

const MAX_TEXT_LENGTH = 200;

export interface Progress {
  done: number;
  total?: number;
  text?: string;
}

const isAmount = (value: unknown): value is number => typeof value === 'number' && value >= 0 && value <= 1e18;

function checkAmount(value: unknown, name: string): void {
  if (typeof value !== 'number') throw new TypeError(`${name} must be a number, not ${kindOf(value)}`);
  if (!isAmount(value)) throw new RangeError(`${name} must be from 0 to 1e18`);
}

export function checkProgress({ done, total, text = '' }: Progress): void {
  checkAmount(done, 'done');
  if (total !== undefined) checkAmount(total, 'total');
  if (typeof text !== 'string') throw new TypeError(`the text must be a string, not ${kindOf(text)}`);
}

/** PostgreSQL stores neither a NUL nor half of a surrogate pair. */
export function progressJson({ done, total, text }: Progress): string {
  const cut = text && Array.from(text.slice(0, 2 * MAX_TEXT_LENGTH)).slice(0, MAX_TEXT_LENGTH).join('');
  return JSON.stringify({ done, total, text: cut?.replace(/[\0\p{Surrogate}]/gu, '\ufffd') });
}

/** A sender may have set the header to anything. */
export function progressIn(headers: MessageHeaders | null): JobProgress | null {
  const { done, total, text, at } = Object(headers?.queen_progress) as Record<string, unknown>;
  if (!isAmount(at) || Number.isNaN(new Date(at).getTime())) return null;
  return {
    done: isAmount(done) ? done : null, total: isAmount(total) ? total : null,
    text: typeof text === 'string' ? text : null, at: new Date(at),
  };
}
