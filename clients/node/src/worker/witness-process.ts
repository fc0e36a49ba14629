/** The program of a Witness. Its channel closes when the worker's process ends. */
import { setTimeout as sleep } from 'node:timers/promises';
import { SECOND } from '../duration';
import { ignore } from '../errors';
import { Connection } from './connection';
import { WorkerCalls } from './protocol';
import type { WitnessOrders } from './witness';

async function testify({ worker, config }: WitnessOrders): Promise<void> {
  const connection = new Connection(config, { warn: ignore });
  const patience = { interval: 3 * SECOND, late: Infinity, isOver: (silence: number) => silence >= 30 * SECOND };
  const calls = new WorkerCalls(connection.executor(patience), { worker });
  for (let isFirst = true; process.connected; isFirst = false) {
    await calls.report([], { witness: 'alive' }).catch(ignore);
    if (isFirst) process.send?.('called', ignore);
    await sleep(SECOND);
  }
  // The worker's last call comes first.
  await sleep(SECOND / 4);
  await calls.report([], { witness: 'gone' }).catch(ignore);
  await connection.close();
}

process.on('SIGTERM', ignore).once('message', (orders: WitnessOrders) => {
  void testify(orders).finally(() => process.exit());
});
