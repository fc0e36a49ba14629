import { createInterface } from 'node:readline';
import * as orders from './orders.mjs';

for await (const line of createInterface({ input: process.stdin })) {
  const [verb, order] = line.split(' ');
  console.log(await orders[verb](Number(order)));
}
