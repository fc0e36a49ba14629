const knex = require('knex')({ client: 'pg', connection: { database: 'app' } });

async function main() {
  ...
}

main().finally(() => knex.destroy());
