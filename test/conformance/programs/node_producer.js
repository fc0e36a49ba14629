// Sends what the harness asks for, in a transaction of node-postgres.
const readline = require('node:readline');
const { Client } = require('pg');
const { Queen } = require(process.env.PG_QUEEN);

async function produce() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const { rows, commit } = JSON.parse(line);
    const client = new Client();
    await client.connect();
    const queen = new Queen(client);
    await client.query('BEGIN');
    for (const { queue, message, partition, options: { max_attempts: maxAttempts, ...options } } of rows) {
      if (partition) await queen.push(queue, message, { partition, ...options });
      else await queen.enqueue(queue, message, { maxAttempts, ...options });
    }
    await client.query(commit ? 'COMMIT' : 'ROLLBACK');
    await client.end();
    console.log();
  }
}

produce();
