// The libraries whose transactions can be used, set up with options that change statements or results. Each `open`
// returns the `database`, `transaction(work)`, `savepoint(tx, work)`, and `run(tx, text)` for the application's data.
const { Pool } = require('pg');
const { needs } = require('./support');

const { PGHOST: host, PGPORT: port, PGUSER: username, PGDATABASE: databaseName } = process.env;

function openPool(t) {
  const pool = new Pool({ max: 1 });
  t.after(() => pool.end());
  return pool;
}

async function between(run, [begin, commit, rollback], work) {
  await run(begin);
  try {
    const result = await work();
    await run(commit);
    return result;
  } catch (error) {
    await run(rollback);
    throw error;
  }
}

const savepointWith = (run) => (tx, work) =>
  between((text) => run(tx, text), ['SAVEPOINT s', 'RELEASE s', 'ROLLBACK TO s'], () => work(tx));

const openPg = (wrap, run) => (t) => {
  const pool = openPool(t);
  const transaction = async (work) => {
    const client = await pool.connect();
    return between((text) => client.query(text), ['BEGIN', 'COMMIT', 'ROLLBACK'], () => work(wrap(client, true)))
      .finally(() => client.release());
  };
  return { database: wrap(pool, false), transaction, run, savepoint: savepointWith(run) };
};

const nested = (database, run) => ({
  database, run, transaction: (work) => database.transaction(work), savepoint: (tx, work) => tx.transaction(work),
});

function openKnex(t) {
  const camelCase = (row) => Object.fromEntries(
    Object.entries(row).map(([name, value]) => [name.replace(/_(.)/g, (_, letter) => letter.toUpperCase()), value]));
  const postProcessResponse = (result) => (result?.rows ? { ...result, rows: result.rows.map(camelCase) } : result);
  const knex = require('knex')({ client: 'pg', connection: {}, postProcessResponse });
  t.after(() => knex.destroy());
  return nested(knex, (tx, text) => tx.raw(text));
}

function openPrisma(t) {
  const { PrismaPg } = require('@prisma/adapter-pg');
  const { PrismaClient } = require('@prisma/client');
  const prisma = new PrismaClient({ adapter: new PrismaPg({}), transactionOptions: { maxWait: 36e5, timeout: 36e5 } });
  const run = (tx, text) => tx.$executeRawUnsafe(text);
  t.after(() => prisma.$disconnect());
  return { database: prisma, transaction: (work) => prisma.$transaction(work), run, savepoint: savepointWith(run) };
}

async function openPrisma8(t) {
  const { default: postgres } = await import('@prisma/orm-postgres/runtime');
  const { defineContract, postgres15, postgresDriver } = await import('@prisma/orm-postgres/contract-builder');
  const contract = defineContract({ requiredCapabilities: [...postgres15, ...postgresDriver] }, () => ({ models: {} }));
  const database = postgres({ contract, pg: openPool(t), transactionOptions: { timeout: 36e5 } });
  return nested(database, (tx, text) => tx.execute(tx.raw.sql([text]).affectedCount().build()));
}

const openPostgresJs = (module) => async (t) => {
  const { default: postgres } = await import(module);
  const sql = postgres({ max: 1, transform: postgres.pascal });
  t.after(() => sql.end());
  return {
    database: sql, run: (tx, text) => tx.unsafe(text),
    transaction: (work) => sql.begin(work), savepoint: (tx, work) => tx.savepoint(work),
  };
};

const openDrizzle = (driver, openClient) => async (t) => {
  const [{ sql }, { drizzle }] = [require('drizzle-orm'), require(`drizzle-orm/${driver}`)];
  return nested(drizzle(await openClient(t)), (tx, text) => tx.execute(sql.raw(text)));
};

function openKysely(t) {
  const { Kysely, ParseJSONResultsPlugin, PostgresDialect, sql } = require('kysely');
  const plugins = [new ParseJSONResultsPlugin()];
  const database = new Kysely({ dialect: new PostgresDialect({ pool: openPool(t) }), plugins });
  const run = (tx, text) => sql.raw(text).execute(tx);
  return { database, transaction: (work) => database.transaction().execute(work), run, savepoint: savepointWith(run) };
}

async function openTypeOrm(t) {
  const { DataSource } = require('typeorm');
  const database = await new DataSource({ type: 'postgres' }).initialize();
  t.after(() => database.destroy());
  return nested(database, (tx, text) => tx.query(text));
}

function openSequelize(t) {
  const { Sequelize } = require('sequelize');
  const write = { host, port, username, database: databaseName };
  const read = [{ ...write, dialectOptions: { options: '-c default_transaction_read_only=on' } }];
  const database = new Sequelize({
    dialect: 'postgres', logging: false, replication: { write, read }, dialectOptions: { prependSearchPath: true },
  });
  t.after(() => database.close());
  return {
    database, run: (transaction, text) => database.query(text, { transaction }),
    transaction: (work) => database.transaction(work),
    savepoint: (transaction, work) => database.transaction({ transaction }, work),
  };
}

const adapt = (client, isTransaction) => ({ isTransaction, executeSql: (text, values) => client.query(text, values) });

module.exports = {
  'node-postgres': { module: 'pg', open: openPg((client) => client, (tx, text) => tx.query(text)) },
  'an adapter': { module: 'pg', open: openPg(adapt, (tx, text) => tx.executeSql(text)) },
  'Knex': { module: 'knex', open: openKnex },
  'Prisma': { module: '@prisma/adapter-pg', open: openPrisma, ended: 'P2028' },
  'Prisma 8': { module: '@prisma/orm-postgres/runtime', open: openPrisma8 },
  'postgres.js': { module: 'postgres', open: openPostgresJs('postgres') },
  'Drizzle on node-postgres': { module: 'drizzle-orm', open: openDrizzle('node-postgres', openPool) },
  'Drizzle on postgres.js': {
    module: 'drizzle-orm',
    open: openDrizzle('postgres-js', async (t) => (await openPostgresJs('postgres')(t)).database),
  },
  'Kysely': { module: 'kysely', open: openKysely },
  'TypeORM': { module: 'typeorm', open: openTypeOrm },
  'Sequelize': { module: 'sequelize', open: openSequelize },
};

// A project has one generation of Prisma or the other.
delete module.exports[needs('@prisma/orm-postgres/runtime').skip ? 'Prisma 8' : 'Prisma'];
