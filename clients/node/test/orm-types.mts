// This is compiled, not run: the instance and the transaction of each library are accepted without a cast.
import type { PrismaClient } from '@prisma/client';
import type { NodePgDatabase } from 'drizzle-orm/node-postgres';
import type { PostgresJsDatabase } from 'drizzle-orm/postgres-js';
import type { Knex } from 'knex';
import type { Kysely } from 'kysely';
import type { Pool, PoolClient } from 'pg';
import { Queen, Worker, type Database, type Job } from 'pg-queen';
import type { Sql, TransactionSql } from 'postgres';
import type { Sequelize, Transaction } from 'sequelize';
import type { DataSource, EntityManager } from 'typeorm';

const send = (db: Database, tx: Database) => new Queen(db).using(tx).enqueue('mail', 1);

export const uses = [
  (db: NodePgDatabase) => db.transaction((tx) => send(db, tx)),
  (db: PostgresJsDatabase) => db.transaction((tx) => send(db, tx)),
  (db: Kysely<{ users: { id: number } }>) => db.transaction().execute((tx) => send(db, tx)),
  (db: Sql) => db.begin((tx) => send(db, tx)),
  (db: Sequelize) => db.transaction((tx) => send(db, tx)),
  (db: DataSource) => db.transaction((tx) => send(db.createQueryRunner(), tx)),
  // @ts-expect-error a builder, not a transaction
  (db: Kysely<object>) => send(db, db.transaction()),
  // @ts-expect-error a missing await
  (db: Sequelize) => send(db, db.transaction()),
];

/** Compiles only if `Tx` is known, and fits. */
const is = <Expected,>() => <Tx extends Expected>(tx: Tx, ...known: 0 extends 1 & Tx ? [never] : []) => [tx, known];

export const steps = (job: Job) => [
  (using: Pool) => job.transaction('a', (tx) => is<PoolClient>()(tx), { using }),
  (using: NodePgDatabase) => job.transaction('a', (tx) => is<{ rollback(): never }>()(tx), { using }),
  (using: Knex) => job.transaction('a', (tx) => is<Knex.Transaction>()(tx), { using }),
  (using: Kysely<{ a: object }>) => job.transaction('a', (tx) => is<Kysely<{ a: object }>>()(tx), { using }),
  (using: Sql) => job.transaction('a', (tx) => is<TransactionSql>()(tx), { using }),
  (using: Sequelize) => job.transaction('a', (tx) => is<Transaction>()(tx), { using }),
  (using: DataSource) => job.transaction('a', (tx) => is<EntityManager>()(tx), { using }),
  (using: PrismaClient) => job.transaction('a', (tx) => is<Pick<PrismaClient, '$queryRaw'>>()(tx), { using }),
  (db: Kysely<object>) => job.transaction('a', () => 1, { using: (work) => db.transaction().execute(work) }),
  (transaction: Pool) => new Worker<{ mail: string }>()
    .work('mail', ({ message }, tx) => is<PoolClient>()(tx) && message.length, { transaction })
    .consume('mail', ({ message }, tx) => is<PoolClient>()(tx) && message.length, { transaction, group: 'a' }),
];
