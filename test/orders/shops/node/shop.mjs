import pg from 'pg';

export const pool = new pg.Pool({ allowExitOnIdle: true });
pool.on('error', () => {}); // an idle connection has broken

export class OutOfStock extends Error {}

async function act(client, order, step, key) {
  const { rows: [{ act: outcome }] } = await client.query('SELECT act($1, $2, $3)', [order, step, key]);
  if (outcome === 'out of stock') throw new OutOfStock('no blue ones');
  if (outcome === 'error') throw new Error('a passing error');
}

export const charge = (client, order, key) => act(client, order, 'charge', key);
export const remind = (client, order) => act(client, order, 'remind');
export const ship = (client, order) => act(client, order, 'ship');
export const refund = (client, order) => act(client, order, 'refund');
