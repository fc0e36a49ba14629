// This is compiled, not run. The compiler reports each @ts-expect-error whose line has no error.
import type { Knex } from 'knex';
import type { Client, Pool, PoolClient } from 'pg';
import { Cluster, Queen, Worker, type Adapter, type Codec, type Job } from 'pg-queen';
import { runJobs, withRollback } from 'pg-queen/testing';

interface Queues {
  mail: { to: string };
  images: Buffer;
  orders: { total: number };
}

export async function produce(pool: Pool, transactions: (Client | PoolClient | Knex | Knex.Transaction)[]) {
  const queen = new Queen<Queues>(pool);
  const id: string = await queen.enqueue('mail', { to: 'ada' }, { delay: '1 hour' });
  await queen.enqueue('images', Buffer.alloc(1));
  await queen.enqueueMany('mail', [{ to: 'ada' }], (mail) => ({ key: mail.to }));
  (await queen.getJob('mail', id))?.message.to.toUpperCase();
  for (const transaction of transactions) await queen.using(transaction).push('orders', { total: 1 });
  await new Queen().enqueue('anything', [1, 'goes']);

  // @ts-expect-error an unknown queue
  await queen.enqueue('mails', { to: 'ada' });
  // @ts-expect-error a field of the wrong type
  await queen.enqueue('mail', { to: 7 });
  // @ts-expect-error the message of another queue
  await queen.using(pool).enqueue('mail', { total: 1 });
  // @ts-expect-error one wrong message among many
  await queen.enqueueMany('mail', [{ to: 'ada' }, {}]);
  // @ts-expect-error JSON instead of bytes
  await queen.push('images', 'text');
  // @ts-expect-error a wrong message for a log
  await queen.pushMany('orders', [{ total: '1' }]);
  // @ts-expect-error a wrong message for a cron rule
  await queen.declareCron('mail', 'daily', '@daily', { total: 1 });
  // @ts-expect-error one dedup key for all jobs
  await queen.enqueueMany('mail', [], { dedupKey: 'k' });
  // @ts-expect-error not a transaction
  queen.using({});
}

export function configure(client: Client, codec: Codec) {
  const adapter: Adapter = { executeSql: (text, values) => client.query(text, values), isTransaction: true };
  new Queen(adapter, { codec }).using(adapter);
  new Cluster({ database: 'app', codec });
  new Worker({ codec, onError: (error, { isLast }) => isLast && error.stack });

  // @ts-expect-error a codec that returns text
  new Queen({ codec: { ...codec, encode: () => 'text' } });
}

export async function produceInCluster(client: Client) {
  const cluster = new Cluster<Queues>();
  await cluster.outbox(client).enqueue('mail', { to: 'ada' }, { dedupKey: 'ada' });
  new Worker<Queues>({ cluster: true }).work('mail', (job) => job.node.transaction((tx) => job.complete(tx)));

  // @ts-expect-error the message of another queue
  await cluster.push('orders', { to: 'ada' });
  // @ts-expect-error the same in the outbox
  await cluster.outbox(client).push('orders', { to: 'ada' });
}

export async function work(pool: Pool) {
  const worker = new Worker<Queues>({ logger: console })
    .work('mail', (job) => job.message.to.length)
    .workBatch('images', (jobs, signal) => jobs.map((job) => signal.aborted || job.message.byteLength))
    .consume('orders', (message) => message.message.total + message.offset, { retries: 'unlimited' });
  await withRollback(pool, (transaction) => runJobs(transaction, worker));

  // @ts-expect-error a field of another queue
  worker.work('mail', (job) => job.message.total);
  // @ts-expect-error the handler of another queue
  worker.work('mail', (job: Job<Queues['orders']>) => job.id);
  // @ts-expect-error a rule with the message of another queue
  worker.cron('orders', 'nightly', '@daily', { to: 'ada' });
  // @ts-expect-error retries are not a number
  worker.consume('orders', () => {}, { retries: 5 });
  // @ts-expect-error a parser for another type
  worker.work('mail', () => {}, { parse: () => 7 });
  // @ts-expect-error a field of another queue
  worker.consumeBatch('orders', (messages) => messages.map(({ message }) => message.to));
}

export async function flow(queen: Queen<Queues>) {
  await queen.enqueueFlow([{ queue: 'mail', message: { to: 'ada' }, needs: ['order'] }]);
  // @ts-expect-error the message of another queue
  await queen.enqueueFlow([{ queue: 'mail', message: { total: 1 } }]);

  new Worker<Queues>().work('mail', (job: Job<Queues['mail']>) => job.id).work('orders', async (job) => {
    const plain: Job = job;
    const { at } = await plain.step('charge', async () => ({ at: new Date() }));
    (await plain.step('count', () => [{ rows: 1n }]))[0].rows.toString();
    const [end] = await job.children<number>('a', [{ message: { total: 1 } }, { queue: 'mail', message: { to: at } }]);
    if (end.state === 'completed') end.result.toFixed();
    (await job.needs<{ first: string }>()).first.result?.toUpperCase();
    const limits = { maxAttempts: 3, timeLimit: '30s' };
    (await job.cancellable(async () => await job.hadPassed('v2') ? 0 : job.step('count', () => 1, limits))).toFixed();

    // @ts-expect-error a child that has not completed has no result
    end.result.toFixed();
    // @ts-expect-error the message of another queue
    await job.children('mails', [{ queue: 'mail', message: { total: 1 } }]);
    // @ts-expect-error a step that commits with its writes is job.transaction
    await job.step('book', () => 1, { transaction: queen });
    // @ts-expect-error the wait may time out
    (await job.waitForSignal<string>('go')).toUpperCase();
  });
}
