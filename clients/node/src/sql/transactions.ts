/** Opens transactions with the application's pool or ORM, and keeps the code within from ending them. */
import type { ClientBase, Pool, PoolClient } from 'pg';
import { kindOf } from '../checks';
import { codeOf, describe, ignore, Misplaced, QueenError, translate } from '../errors';
import { driverOf, has, type Database } from './drivers';
import { guard, guardKysely, replace } from './guard';

/** Runs `work` in a new transaction, which commits unless it throws. */
export type Open = (work: (transaction: Database) => Promise<void>) => PromiseLike<unknown>;

/** A pool of node-postgres stands for itself, since its transactions can do with fewer round trips. */
export type Opener = Open | Pool;

type Work = (transaction: Database) => unknown;
type Recorder = (transaction: Database, value: unknown) => Promise<void>;

/** Takes a client of node-postgres through a transaction, and releases it. */
export async function onClient<T>(
  client: PoolClient, begin: string, work: () => Promise<T>, commit = () => client.query('COMMIT'),
): Promise<T> {
  let isBroken = false;
  // A pool does not listen to a client that it has handed out, so a broken connection would end the process.
  client.on('error', ignore);
  try {
    await client.query(begin);
    const result = await work();
    // Otherwise a handler that has caught an error would return, and its job would be completed without the work.
    if ([await commit()].flat().at(-1)?.command === 'COMMIT') return result;
    throw new QueenError('the transaction has rolled back, because one of its statements has failed', '25P02');
  } catch (error) {
    await client.query('ROLLBACK').catch(() => { isBroken = true; });
    throw error;
  } finally {
    client.off('error', ignore).release(isBroken);
  }
}

/** Has the server answered a COMMIT with an error, as for a deferred constraint? ORMs wrap that in several ways. */
export function isRefusedCommit(error: unknown, depth = 3): boolean {
  const { code, originalCode = code, cause, original = cause } = Object(error) as Record<string, unknown>;
  return /^(2[2-7]|40|42|P0)\w{3}$|^P200[234]$/.test(String(originalCode))
    || (depth > 0 && isRefusedCommit(original, depth - 1));
}

interface Drizzle {
  transaction: Open;
  session?: { client?: unknown };
  $primary?: Drizzle;
}

/**
 * Drizzle never releases a client whose BEGIN has failed, so an outage would use up the pool. It gets a client instead,
 * in a copy of its session, which has the schema, logger and casing. That would bypass a method that was replaced.
 */
function drizzleOpener(db: Drizzle): Open | undefined {
  const { session, transaction } = db;
  if (!session || Reflect.get(session.constructor, Symbol.for('drizzle:entityKind')) !== 'NodePgSession'
    || driverOf(session.client)?.kind !== 'pool' || transaction !== (Object.getPrototypeOf(db) as Drizzle).transaction
    || Object.values(session).some((field) => typeof field === 'function')) return undefined;
  return async (work) => {
    const client = await (session.client as Pool).connect();
    const copy: unknown = Object.create(session, { client: { value: client } });
    const own = Object.create(db, { session: { value: copy } }) as Drizzle;
    let inner: Promise<void> | undefined;
    let isBroken = false;
    try {
      await own.transaction((tx) => inner = work(tx));
    } catch (error) {
      // Drizzle passes on the error of the work only if it has rolled back.
      isBroken = error !== await inner?.catch((thrown: unknown) => thrown);
      throw error;
    } finally {
      client.release(isBroken);
    }
  };
}

type Orm = Record<'$transaction' | 'begin' | 'transaction', Open>;

/** `option` names it in the error. */
export function openerOf(using: unknown, option: string): Opener {
  const driver = driverOf(using);
  const orm = using as Orm & Drizzle;
  guard(using);
  // Within a transaction, these methods make a savepoint, which could still be undone. Knex and Prisma 8 have `raw`.
  if (driver?.kind === 'pool' || !(driver?.kind ?? driver?.isTransaction ?? (driver && 'raw' in orm))) {
    if (has(using, '$transaction') && has(using, '$connect')) return (work) => orm.$transaction(work);
    if (has(using, 'withoutPlugins')) return (work) => (using as { transaction(): { execute: Open } })
      .transaction().execute((transaction) => {
        guardKysely(orm);
        return work(transaction);
      });
    if (has(using, 'transaction')) return drizzleOpener(orm.$primary ?? orm) ?? ((work) => orm.transaction(work));
    if (has(using, 'begin') && has(using, 'unsafe')) return (work) => orm.begin(work);
    if (typeof using === 'function' && !driver) return using as Open;
    if (driver?.kind === 'pool' && has(using, 'connect')) return using as Pool;
  }
  throw new TypeError(
    `${option} needs a pool or an ORM that can open a transaction, not a client or a transaction; it got ${
      kindOf(using)}`);
}

const ENDED = 'the code must not end the transaction that pg-queen has opened for it';
/** A COMMIT runs the query of such a cursor. This one fails, so nothing can commit until it is closed. */
const GUARD = `DECLARE pg_queen_guard CURSOR WITH HOLD FOR SELECT current_setting('${ENDED}')`;
const CLOSE = 'CLOSE pg_queen_guard';
const SAVEPOINT = 'SAVEPOINT pg_queen';
const CONTROL = /^\s*(?:BEGIN|START|COMMIT|END|(ROLLBACK|ABORT))(?:\s+(?:TRANSACTION|WORK))?[\s;]*$/i;

const isClient = (transaction: object) => 'connectionParameters' in transaction;

/** Makes the usual ways to commit harmless. With node-postgres, the code's own transaction becomes a savepoint. */
function disarm(transaction: object): () => void {
  if (!isClient(transaction)) return replace(transaction, { commit: () => Promise.resolve() });
  const client = transaction as unknown as ClientBase;
  const query = client.query.bind(client) as (...given: unknown[]) => unknown;
  return replace(client, {
    release: ignore,
    query(statement: string | { text?: string } | undefined, ...rest: unknown[]) {
      const control = CONTROL.exec((typeof statement === 'string' ? statement : statement?.text) ?? '');
      if (!control) return query(statement, ...rest);
      return query(control[1] ? 'ROLLBACK TO pg_queen' : `RELEASE pg_queen; ${SAVEPOINT}`, ...rest);
    },
  });
}

const misplaced = (cause: unknown) => (
  new Misplaced(`${ENDED}; remove its COMMIT or ROLLBACK, and return or throw`, { cause }));

async function disarmed(transaction: Database, work: Work): Promise<unknown> {
  const restore = disarm(transaction);
  try {
    return await work(transaction);
  } catch (error) {
    throw describe(error).includes(ENDED) ? misplaced(error) : error;
  } finally {
    restore();
  }
}

/** The guard is gone if the code has ended the transaction. */
const isGuardGone = (error: unknown) => ['34000', '25P01'].includes(codeOf(translate(error, 'consumer')));

async function runIn(transaction: Database, text: string): Promise<void> {
  try {
    await driverOf(transaction)?.executeSql(text, []);
  } catch (error) {
    throw translate(error, 'consumer');
  }
}

async function closeGuard(transaction: Database): Promise<void> {
  await runIn(transaction, CLOSE).catch((error: unknown) => {
    // TypeORM releases the runner of a broken connection, which is not the fault of the code.
    if ((transaction as { queryRunner?: { isReleased: boolean } }).queryRunner?.isReleased) {
      throw new QueenError('the connection of the transaction was lost', '08006');
    }
    throw isGuardGone(error) ? misplaced(error) : error;
  });
}

async function guarded(transaction: Database, work: Work): Promise<unknown> {
  if (!driverOf(transaction)) throw new TypeError(`expected a transaction, not ${kindOf(transaction)}`);
  guard(transaction);
  await runIn(transaction, isClient(transaction) ? `${GUARD}; ${SAVEPOINT}` : GUARD);
  const value = await disarmed(transaction, work);
  await closeGuard(transaction);
  return value;
}

/** The guard comes with the BEGIN, and goes with the COMMIT if the client knows that a transaction is still open. */
async function inPool(pool: Pool, work: Work, record: Recorder): Promise<void> {
  const client = await pool.connect();
  let commit = `${CLOSE}; COMMIT`;
  await onClient(client, `BEGIN; ${GUARD}; ${SAVEPOINT}`, async () => {
    const value = await disarmed(client, work);
    if (driverOf(client)?.mayAutocommit) {
      await closeGuard(client);
      commit = 'COMMIT';
    }
    await record(client, value);
  }, () => client.query(commit).catch((error: unknown) => { throw isGuardGone(error) ? misplaced(error) : error; }));
}

/** Runs the application's `work` and then `record` in one transaction, so that both commit or neither does. */
export async function atomically(open: Opener, work: Work, record: Recorder): Promise<void> {
  if (typeof open !== 'function') return inPool(open, work, record);
  let inner: Promise<void> | undefined;
  try {
    await open((transaction) => inner = guarded(transaction, work).then((value) => record(transaction, value)));
  } finally {
    // After rollback(), Knex reports success, and does not wait for the work.
    await inner;
  }
  if (!inner) throw new TypeError('the function that opens a transaction must call its argument, and wait for that');
}
