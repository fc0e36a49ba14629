/**
 * Runs statements on the application's pool, client or transaction. Several libraries go on using a transaction's
 * connection after its end, where a job would commit by itself. Only the server knows whether a ROLLBACK was ahead of
 * a statement, so there the statement carries the condition.
 */
import { kindOf } from '../checks';
import { ignore, Misplaced, transactionEnded } from '../errors';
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

function direct(driver: Driver): Execute {
  return async (statement) => {
    const { text, values } = statement.compile(driver.style ?? 'text');
    const result: unknown = await driver.executeSql(text, values);
    const rows = Array.isArray(result) ? result : (Object(result) as { rows?: unknown }).rows;
    if (!Array.isArray(rows)) throw new TypeError(`the adapter must return the rows, not ${kindOf(result)}`);
    // Sequelize returns [rows, metadata]. A row that is an array has only text.
    const [first] = rows as unknown[];
    const isPair = Array.isArray(first) && first.every((row) => Object(row) === row);
    return (isPair ? first : rows) as unknown[];
  };
}

/** The statement raises no error, since that would abort the transaction that has the connection now. */
function guarded(execute: Execute, began: string | undefined, marks = '0'): Execute {
  const isMarked = sql`${MARKS} >= ${marks}::integer`;
  const isOpen = began === undefined ? sql`(${isMarked})` : sql`(${BEGAN} = ${began}::numeric AND ${isMarked})`;
  return async (statement) => {
    if (!/^\s*SELECT/.test(statement.parts[0] ?? '')) return execute(statement);
    const rows = await execute(sql`SELECT value::text FROM (${statement}) call (value) WHERE ${isOpen}
      UNION ALL SELECT ${ENDED} WHERE NOT ${isOpen}`);
    if (firstColumn(rows[0]) === ENDED) throw transactionEnded();
    return rows;
  };
}

/** Outside of a transaction, a mark is gone by the next statement. Both are sent at once, ahead of any COMMIT. */
function inAnyTransaction(execute: Execute): Execute {
  return async (statement) => (await Promise.all([execute(MARK), guarded(execute, undefined, '1')(statement)]))[1];
}

/** Confines later statements to the transaction and savepoint that are current now. */
async function mark(database: Database, { kind }: Driver, execute: Execute, isTransaction?: boolean): Promise<Execute> {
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
  if (first.kind === 'pool' && 'idleCount' in database && !caller) {
    const execute = direct(first);
    return () => execute;
  }
  const needsTransaction = caller !== undefined || first.isTransaction;
  return (isDeferred) => {
    const driver = driverOf(database) ?? first;
    const { kind, isTransaction } = driver;
    const execute = direct(driver);
    if (kind === 'pool' && caller) {
      throw new Misplaced(`${caller} needs a transaction, but got a pool or an ORM, where it would commit by itself; `
        + 'pass the transaction, or leave that call out');
    }
    if (kind === 'session' && isTransaction === false && needsTransaction) throw transactionEnded();
    if (driver.checkout !== first.checkout && (isTransaction ?? caller)) throw transactionEnded();
    if (kind === 'pool' && 'withoutPlugins' in database) {
      return (statement) => execute(statement).finally(() => { guardKysely(database); });
    }
    if (!isTransaction && !(isDeferred && kind === 'session')) {
      return caller && driver.mayAutocommit ? inAnyTransaction(execute) : execute;
    }
    const began = beginnings.get(database);
    if (began !== undefined && !isDeferred) return guarded(execute, began);
    const marked = mark(database, driver, execute, caller !== undefined || isTransaction);
    marked.catch(ignore);
    return async (statement) => (await marked)(statement);
  };
}

export function executorOf(database: Database): Execute {
  const begin = bind(database);
  return async (statement) => begin()(statement);
}
