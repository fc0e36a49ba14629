/**
 * Runs statements on the application's pool, client or transaction. Several libraries go on using a transaction's
 * connection after its end, where a job would commit by itself. Only the server knows whether a ROLLBACK was ahead of
 * a statement, so there the statement carries the condition.
 */
import { kindOf, warnOnce } from '../checks';
import { ignore, transactionEnded } from '../errors';
import { driverOf, SUPPORTED, type Database, type Driver } from './drivers';
import { guard, guardKysely } from './guard';
import { sql, type Sql } from './statement';

/** Results are all text, on which the drivers agree. */
export type Execute = (statement: Sql) => Promise<readonly unknown[]>;

/** Begins a call. It is deferred if it waits before a statement, so that its transaction might end meanwhile. */
export type Begin<T = Execute> = (isDeferred?: boolean) => T;

const BEGAN = sql`extract(epoch FROM now())`;
/** A local setting, which the rollback to a savepoint takes back. */
const MARKS = sql`coalesce(nullif(current_setting('pg_queen.marks', true), ''), '0')::integer`;
/** Without parameters it is a simple query, whose two times differ only in a transaction block. */
const MARK = sql`SELECT concat_ws(' ', ${BEGAN}, set_config('pg_queen.marks', (${MARKS} + 1)::text, true),
  now() <> statement_timestamp()) AS value`;
const ENDED = 'the transaction has ended';

/** When the transaction began that an object stands for. */
const beginnings = new WeakMap<object, string>();

/** Libraries can be set up to rename columns, or to return arrays. */
export function firstColumn(row: unknown): string {
  return (typeof row === 'string' ? row : Object.values(row ?? {})[0]) as string;
}

function direct(driver: Driver, caller?: string): Execute {
  return async (statement) => {
    const { text, values } = statement.compile(driver.style ?? 'text');
    const result: unknown = await driver.executeSql(text, values);
    const rows = Array.isArray(result) ? result : (Object(result) as { rows?: unknown }).rows;
    if (!Array.isArray(rows)) throw new TypeError(`the adapter must return the rows, not ${kindOf(result)}`);
    if (caller && (driver.kind === 'pool' || driver.hasCommitted?.())) {
      warnOnce(`${caller} was given no open transaction, so the call has committed by itself`);
    }
    // Sequelize returns [rows, metadata]. A row that is an array has only text.
    const [first] = rows as unknown[];
    const isPair = Array.isArray(first) && first.every((row) => Object(row) === row);
    return (isPair ? first : rows) as unknown[];
  };
}

/** The statement raises no error, since that would abort the transaction that has the connection now. */
function guarded(execute: Execute, began: string, marks = '0'): Execute {
  const isOpen = sql`(${BEGAN} = ${began}::numeric AND ${MARKS} >= ${marks}::integer)`;
  return async (statement) => {
    if (!/^\s*SELECT/.test(statement.parts[0] ?? '')) return execute(statement);
    const rows = await execute(sql`SELECT value::text FROM (${statement}) call (value) WHERE ${isOpen}
      UNION ALL SELECT ${ENDED} WHERE NOT ${isOpen}`);
    if (firstColumn(rows[0]) === ENDED) throw transactionEnded();
    return rows;
  };
}

/** Confines later statements to the transaction and savepoint that are current now. */
async function mark(database: Database, { kind, isTransaction }: Driver, execute: Execute): Promise<Execute> {
  const [, began, marks, isInBlock] = /^(\S+) (\d+) ([tf])$/.exec(firstColumn((await execute(MARK))[0])) ?? [];
  if (began === undefined) throw new TypeError('the adapter must return the rows as they are');
  if (!isTransaction && isInBlock === 'f') return execute;
  if (kind !== 'session' && !beginnings.has(database)) beginnings.set(database, began);
  return guarded(execute, beginnings.get(database) ?? began, marks);
}

/** `caller` names the method, if that promises to be part of a transaction. */
export function bind(database: Database, caller?: string): Begin {
  const first = driverOf(database);
  if (!first) {
    throw new TypeError(
      `${caller ?? 'this call'} needs a client or transaction of ${SUPPORTED}; it got ${kindOf(database)}`);
  }
  guard(database);
  // Unlike an ORM, a Pool of node-postgres never joins a transaction of the caller's context.
  if (first.kind === 'pool' && 'idleCount' in database) {
    const execute = direct(first, caller);
    return () => execute;
  }
  const needsTransaction = caller !== undefined || first.isTransaction;
  return (isDeferred) => {
    const driver = driverOf(database) ?? first;
    const { kind, isTransaction } = driver;
    const execute = direct(driver, caller);
    if (kind === 'session' && isTransaction === false && needsTransaction) throw transactionEnded();
    if (driver.checkout !== first.checkout) {
      if (isTransaction) throw transactionEnded();
      if (caller) warnOnce(`the client of ${caller} was released, so the call may be part of another transaction`);
    }
    if (kind === 'pool' && 'withoutPlugins' in database) {
      return (statement) => execute(statement).finally(() => { guardKysely(database); });
    }
    if (!isTransaction && !(isDeferred && kind === 'session')) return execute;
    const began = beginnings.get(database);
    if (began !== undefined && !isDeferred) return guarded(execute, began);
    const marked = mark(database, driver, execute);
    marked.catch(ignore);
    return async (statement) => (await marked)(statement);
  };
}

export function executorOf(database: Database): Execute {
  const begin = bind(database);
  return async (statement) => begin()(statement);
}
