import { createInterface } from 'node:readline';
import * as orders from './orders.mjs';

for await (const line of createInterface({ input: process.stdin })) {
  const [verb, order] = line.split(' ');
  try {
    console.log(await orders[verb](Number(order)));
  } catch (error) {
    if (verb !== 'approve' || error.code !== '42704') throw error;
    console.log('absent');
  }
}
