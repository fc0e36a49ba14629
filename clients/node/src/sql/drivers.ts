/** An adapter for each library that is supported. They are known by their shapes, so none of them is a dependency. */
import type { ClientBase } from 'pg';
import { transactionEnded } from '../errors';

/** Connects any other library. */
export interface Adapter {
  /**
   * Runs a statement with the parameters `$1`, `$2` and so on, and returns its rows. All values are text. A value may
   * also be null. Errors should have the SQLSTATE in `code`.
   */
  executeSql(
    text: string, values: (string | null)[]): PromiseLike<readonly unknown[] | { rows: readonly unknown[] }>;
  /** If true, it stands for one transaction, and a statement that would run outside of that is refused. */
  readonly isTransaction?: boolean;
}

/** A pool, client or transaction of node-postgres, postgres.js, Drizzle, Knex, Kysely, Prisma, Sequelize or TypeORM. */
export type Database =
  | { query: (...parameters: never[]) => unknown }
  | { raw: (...parameters: never[]) => unknown }
  | { $queryRawUnsafe: (...parameters: never[]) => unknown }
  | { unsafe: (...parameters: never[]) => unknown }
  | { executeQuery: (...parameters: never[]) => unknown; isTransaction: boolean }
  | { execute: (...parameters: never[]) => unknown; _: object }
  | { afterCommit: (...parameters: never[]) => unknown }
  | Adapter;

/**
 * Values are always sent as strings. Most drivers would convert a string for a parameter of another type, so they get
 * parameters of type `text`. A `typed` parameter has the type of the cast after it, which saves the server that cast.
 */
export type ParameterStyle = 'text' | 'typed';

/** @internal */
export interface Driver extends Adapter {
  /**
   * A `pool` commits each statement by itself. A `session` is one connection, on which transactions come and go;
   * its `isTransaction` is undefined if the library does not know.
   */
  kind?: 'pool' | 'session';
  /** The default is `text`. */
  style?: ParameterStyle;
  /** Only the server knows whether a statement would run in a transaction. */
  mayAutocommit?: boolean;
  /** Changes each time a pool hands out the connection. */
  checkout?: unknown;
}

type Rows = Promise<unknown[] | { rows: unknown[] }>;
type Run = (text: string, values: unknown[]) => Rows;

/** @internal */
export function has(candidate: unknown, method: string): boolean {
  return typeof (candidate as Record<string, unknown> | null | undefined)?.[method] === 'function';
}

/** Wrappers lack the SQLSTATE, or quote the parameters. */
const unwrap = (property: string) => (error: unknown) => {
  throw (Object(error) as Record<string, unknown>)[property] ?? error;
};

/** @internal The application's type parsers must not see our results. With the option `binary`, text is a Buffer. */
export const TEXT_RESULTS = { getTypeParser: () => String };

interface Pg extends Pick<ClientBase, 'query'> {
  getTransactionStatus?(): string | null;
  /** No statement is under way that could change that status. */
  readyForQuery?: boolean;
  release?: unknown;
}

function pg(client: Pg): Driver {
  const isClient = 'connectionParameters' in client;
  return {
    // pg-native sends a simple query only if there is no array at all.
    executeSql: (text, values) => client.query({
      text, values: values.length || !isClient ? values : undefined, types: TEXT_RESULTS,
    }),
    style: 'typed',
    kind: 'idleCount' in client ? 'pool' : isClient ? 'session' : undefined,
    mayAutocommit: !client.readyForQuery || client.getTransactionStatus?.() !== 'T',
    checkout: isClient && client.release,
  };
}

function prisma(client: { $queryRawUnsafe(text: string, ...values: unknown[]): Rows }): Driver {
  return {
    executeSql: (text, values) => client.$queryRawUnsafe(text, ...values),
    kind: has(client, '$connect') ? 'pool' : undefined,
  };
}

interface Prisma8 {
  query(plan: unknown): PromiseLike<unknown[]>;
  raw: { sql(parts: string[], ...values: string[]): { returnsRow(columns: object): { build(): unknown } } };
}

/** It takes a template without nulls, and must be told the name of the result's column. */
function prisma8(db: Prisma8): Driver {
  return {
    async executeSql(text, values) {
      // A CALL cannot rename its columns, so all statements get that of wait_job.
      const named = /^\s*SELECT/.test(text) ? `SELECT state FROM (${text}) call (state)` : text;
      const parts = named.replace(/\$(\d+)/g, (place, n: string) => (values[Number(n) - 1] === null ? 'NULL' : place));
      const template = db.raw.sql(parts.split(/\$\d+/), ...values.filter((value) => value !== null));
      return Promise.resolve(db.query(template.returnsRow({ state: 'pg/text@1' }).build())).catch((error: unknown) => {
        const { code } = Object(error) as { code?: string };
        if (code === 'RUNTIME.TRANSACTION_CLOSED') throw transactionEnded(error);
        return unwrap('cause')(error);
      });
    },
    kind: has(db, 'close') ? 'pool' : undefined,
  };
}

function knex(client: { raw: Run; isTransaction?: boolean; isCompleted?(): boolean }): Driver {
  return {
    executeSql(text, values) {
      if (client.isCompleted?.()) throw transactionEnded();
      return client.raw(text.replace(/\$\d+/g, '?'), values);
    },
    kind: has(client, 'transaction') && !client.isTransaction ? 'pool' : undefined,
  };
}

function postgresJs(sql: { unsafe: Run }): Driver {
  const executeSql: Run = (text, values) => sql.unsafe(text, values);
  if (has(sql, 'savepoint')) return { executeSql, isTransaction: true };
  return { executeSql, kind: has(sql, 'release') ? 'session' : 'pool', mayAutocommit: true };
}

function drizzle(db: { execute(query: object): Rows; session?: { client?: unknown } }): Driver {
  const executeSql: Run = (sql, params) => (
    db.execute({ getSQL: () => ({ toQuery: () => ({ sql, params }) }) }).catch(unwrap('cause')));
  const inner = driverOf(db.session?.client);
  if (has(db, 'rollback')) return { executeSql, isTransaction: true, checkout: inner?.checkout };
  return { ...inner, executeSql, style: 'text' };
}

function kysely(db: { isTransaction: boolean; withoutPlugins(): { executeQuery(query: object): Rows } }): Driver {
  // This is what CompiledQuery.raw builds. A plugin might parse or rename the results.
  const executeSql: Run = (sql, parameters) => db.withoutPlugins().executeQuery({
    sql, parameters, query: { kind: 'RawNode', sqlFragments: [sql], parameters: [] }, queryId: { queryId: 'pg-queen' },
  });
  return db.isTransaction ? { executeSql, isTransaction: true } : { executeSql, kind: 'pool' };
}

/** A DataSource, EntityManager, Repository or QueryRunner. */
interface TypeOrm {
  query: Run;
  manager?: TypeOrm;
  queryRunner?: { isReleased: boolean; isTransactionActive: boolean };
}

function typeOrm(owner: TypeOrm): Driver {
  const manager = owner.manager ?? owner;
  const runner = manager.queryRunner;
  const executeSql: Run = (text, values) => {
    if (runner?.isReleased) throw transactionEnded();
    return manager.query(text, values).catch(unwrap('driverError'));
  };
  return { executeSql, kind: runner ? 'session' : 'pool', isTransaction: runner?.isTransactionActive };
}

interface Sequelize {
  query(text: string, options: object): Rows;
  constructor: { _cls?: { get(name: string): SequelizeTransaction | null | undefined } };
}

interface SequelizeTransaction {
  sequelize: Sequelize;
  parent?: SequelizeTransaction;
  finished?: string;
}

function sequelize(instance: Sequelize, transaction = instance.constructor._cls?.get('transaction')): Driver {
  return {
    executeSql(text, bind) {
      // Sequelize itself lets a savepoint outlive its transaction.
      for (let level = transaction; level; level = level.parent) if (level.finished) throw transactionEnded();
      // Whatever the instance's defaults: a replica cannot write, and a repeated statement might add its job twice.
      return instance.query(text, {
        bind, transaction, type: 'SELECT', plain: false, useMaster: true, supportsSearchPath: false, retry: { max: 1 },
      }).catch(unwrap('original'));
    },
    kind: transaction ? undefined : 'pool',
  };
}

function custom(adapter: Adapter): Driver {
  const { isTransaction } = adapter;
  return { executeSql: (text, values) => adapter.executeSql(text, values), isTransaction, mayAutocommit: true };
}

/** @internal It holds for one call, since the transaction may come from the caller's asynchronous context. */
export function driverOf(candidate: unknown): Driver | undefined {
  const parts = Object(candidate) as Partial<Record<'dialect' | 'manager' | 'raw' | 'sequelize', unknown>>;
  const database = candidate as never;
  if (has(candidate, '$queryRawUnsafe')) return prisma(database);
  if (has(candidate, 'executeSql')) return custom(database);
  if (has(candidate, 'raw')) return knex(database);
  if (has(candidate, 'unsafe') && has(candidate, 'file')) return postgresJs(database);
  if (has(candidate, 'execute') && has(parts.dialect, 'sqlToQuery')) return drizzle(database);
  if (has(candidate, 'executeQuery') && has(candidate, 'withoutPlugins')) return kysely(database);
  if (has(candidate, 'afterCommit') && parts.sequelize) return sequelize(parts.sequelize as Sequelize, database);
  if (!has(candidate, 'query')) return undefined;
  if (has(parts.raw, 'sql')) return prisma8(database);
  if (has(candidate, 'getQueryInterface')) return sequelize(database);
  return has(parts.manager ?? candidate, 'getTreeRepository') ? typeOrm(database) : pg(database);
}

/** @internal */
export function isDatabase(candidate: unknown): candidate is Database {
  return driverOf(candidate) !== undefined;
}

/** @internal */
export const SUPPORTED =
  'pg, postgres.js, Drizzle, Knex, Kysely, Prisma, Sequelize or TypeORM, or an adapter with executeSql(text, values)';
