/** A job's type travels as a header. */
import { textOf } from './checks';
import type { MessageHeaders } from './types';

export function typedHeaders({ headers, type }: { headers?: MessageHeaders; type?: string | null }) {
  if (type === undefined || type === null) return headers;
  const name = textOf(type);
  if (name === '') throw new TypeError('the type must not be empty');
  if (headers === undefined) return { queen_type: name };
  // A copy would hide an array or a Map from the check that refuses them.
  return Symbol.iterator in Object(headers) ? headers : { ...headers, queen_type: name };
}

/** The field `type`, if the headers name one. */
export function typeField(headers: MessageHeaders | null | undefined): { type?: string } {
  const type = headers?.queen_type;
  return typeof type === 'string' ? { type } : {};
}
