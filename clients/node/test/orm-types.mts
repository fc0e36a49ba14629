// This is compiled, not run: the instance and the transaction of each library are accepted without a cast.
import type { NodePgDatabase } from 'drizzle-orm/node-postgres';
import type { PostgresJsDatabase } from 'drizzle-orm/postgres-js';
import type { Kysely } from 'kysely';
import { Queen, type Database } from 'pg-queen';
import type { Sql } from 'postgres';
import type { Sequelize } from 'sequelize';
import type { DataSource } from 'typeorm';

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
