/** Prepared statements, for the connections that the library opens itself. */
import { createHash } from 'node:crypto';
import type { ClientBase, DatabaseError } from 'pg';
import { executorOf, type Execute } from './database';
import { TEXT_RESULTS } from './drivers';
import { sql } from './statement';

/** Each combination of a job's options is a statement of its own, which takes memory in the server. */
const MAX_STATEMENTS = 100;

/** Has the server refused the prepared statement itself, before running it? */
function isUnusable(error: unknown): boolean {
  const { code, routine, message = '' } = Object(error) as Partial<DatabaseError>;
  return code === '26000' || code === '42P05' || (code === '0A000' && routine === 'RevalidateCachedQuery')
    // Older minor versions of PostgreSQL keep a CALL whose procedure was dropped.
    || /^(cache lookup failed for function|function with OID) \d/.test(message);
}

/** The name follows from the text, so that it means the same in any session to which a proxy may switch. */
function nameOf(text: string): string {
  return `pg_queen_${createHash('sha256').update(text).digest('hex').slice(0, 24)}`;
}

/** A pooler makes up the process id that it announces. */
async function isDirect(client: ClientBase & { processID?: number }): Promise<boolean> {
  return (await executorOf(client)(sql`SELECT WHERE pg_backend_pid() = ${client.processID}::bigint`)).length > 0;
}

/** Prepares statements until the session loses one. It is not for transaction blocks, which that error would abort. */
function preparing(client: ClientBase): Execute {
  const unprepared = executorOf(client);
  const names = new Map<string, string>();
  let isReliable = true;
  return async (statement) => {
    if (!isReliable) return unprepared(statement);
    const { text, values } = statement.compile('typed');
    if (!names.has(text) && names.size < MAX_STATEMENTS) names.set(text, nameOf(text));
    try {
      return (await client.query<object>({ name: names.get(text), text, values, types: TEXT_RESULTS })).rows;
    } catch (error) {
      if (!isUnusable(error)) throw error;
      isReliable = false;
      return unprepared(statement);
    }
  };
}

/** Prepares statements unless the connection leads to a pooler. */
export async function ownExecutor(client: ClientBase): Promise<Execute> {
  return await isDirect(client) ? preparing(client) : executorOf(client);
}
