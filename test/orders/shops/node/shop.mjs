import axios from 'axios';
import pg from 'pg';

export const pool = new pg.Pool({ allowExitOnIdle: true });
pool.on('error', () => {}); // an idle connection has broken

export class OutOfStock extends Error {}

async function act(client, order, step, key, status) {
  const { rows: [{ act: outcome }] } = await client.query('SELECT act($1, $2, $3, $4)', [order, step, key, status]);
  if (status) return;
  if (outcome === 'out of stock') throw new OutOfStock('no blue ones');
  if (outcome === 'error') throw new Error('a passing error');
}

async function pay(client, order, step, key, signal) {
  let status = 200;
  try {
    if (process.env.PAYMENTS) await axios.post(`${process.env.PAYMENTS}/${step}/${order}/${key}`, null, { signal });
  } catch (error) {
    status = error.response.status;
    throw error;
  } finally {
    await act(client, order, step, key, status);
  }
}

export const charge = (client, order, key) => pay(client, order, 'charge', key);
export const invoice = (client, order) => act(client, order, 'invoice');
export const checkFraud = (client, order) => act(client, order, 'fraud');
export const remind = (client, order) => act(client, order, 'remind');
export const ship = (client, order) => act(client, order, 'ship');
export const refund = (client, order, key, signal) => pay(client, order, 'refund', key, signal);
