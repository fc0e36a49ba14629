import { DAY, HOUR, MINUTE, SECOND } from '../duration';
import { codeOf, messageOf, QueenError } from '../errors';
import type { ConsumerCalls, QueueDescription } from '../sql/consumer';
import type { ProducerCalls } from '../sql/producer';
import type { QueueKind, QueueOptions } from '../types';
import type { Logger } from './options';
import type { Source } from './source';

/** Jobs are retried for more than a week, and a log's messages, whose partition waits meanwhile, for three days. */
const RETRY_OPTIONS: Record<QueueKind, QueueOptions> = {
  work: { max_delivery_attempts: 25, retry_delay_base: '2 seconds', retry_delay_max: '1 day', retry_jitter: 20 },
  log: { max_deliveries: 1000, retry_delay_base: '1 second', retry_delay_max: '5 minutes', retry_jitter: 20 },
};

/** Where those are not declared, these spread the extension's five attempts over more than its 15 seconds. */
const FALLBACK_DELAYS: Record<QueueKind, number[]> = {
  work: [10 * SECOND, 10 * MINUTE, 6 * HOUR, 2 * DAY],
  log: [10 * SECOND, MINUTE, 10 * MINUTE, HOUR],
};

const kindOf = (source: Source): QueueKind => (source.group === undefined ? 'work' : 'log');

/** Null if the queue does not exist, or if the role's right is limited to a consumer group. */
export async function describeQueue(calls: ConsumerCalls, queue: string): Promise<QueueDescription | null> {
  try {
    return await calls.describeQueue(queue);
  } catch (error) {
    if (codeOf(error) === '42501') return null;
    throw error;
  }
}

/** Declares the queue with its retry options, and creates the consumer group. */
export async function prepare(source: Source, consumer: ConsumerCalls, producer: ProducerCalls, log: Logger) {
  const { queue, group, queueOptions } = source;
  const kind = kindOf(source);
  const found = await describeQueue(consumer, queue);
  if (found && found.kind !== kind) {
    const method = found.kind === 'work' ? 'work' : 'consume';
    throw new QueenError(`queue "${queue}" is a ${found.kind} queue; use worker.${method}()`, '42809');
  }
  // What the application has declared elsewhere is not ours to replace.
  const defaults = Object.entries(RETRY_OPTIONS[kind]).flatMap(([name, value]) => {
    const declared = found?.declared?.[name];
    if (declared === undefined) return [[name, value] as const];
    // A node that was away may still lack it.
    return producer.extension === 'queen_cluster' ? [[name, declared] as const] : [];
  });
  const options = { ...Object.fromEntries(defaults), ...queueOptions };
  try {
    await producer.declareQueue(queue, kind, options).catch(async (error: unknown) => {
      // The application has chosen one end of the range of delays, and it lies beyond our other end.
      const { retry_delay_base: base, retry_delay_max: max } = queueOptions;
      const chosen = base ?? max ?? found?.declared?.retry_delay_max;
      if (codeOf(error) !== '22023' || chosen === undefined || (base !== undefined && max !== undefined)) throw error;
      await producer.declareQueue(queue, kind, { ...options, retry_delay_base: chosen, retry_delay_max: chosen });
    });
  } catch (error) {
    if (!['42501', '42704'].includes(codeOf(error))) throw error;
    if (Object.keys(queueOptions).length) log.warn(`queue "${queue}" keeps its options: ${messageOf(error)}`);
  }
  try {
    if (group !== undefined) await consumer.subscribe(queue, group, source.start);
  } catch (error) {
    // The queue may not be created here. The first pop from it will create the group.
    if (codeOf(error) !== '42704') throw error;
  }
}

/** The delay after each of the first attempts, if nobody is known to have chosen how the queue retries. */
export async function fallbackDelays(source: Source, calls: ConsumerCalls): Promise<number[]> {
  const found = await describeQueue(calls, source.queue);
  if (found) {
    const { options, declared } = found;
    const isUntouched = (options.max_delivery_attempts ?? options.max_deliveries) === 5
      && options.retry_delay === 'exponential'
      && options.retry_delay_base === '00:00:01' && options.retry_delay_max === '00:01:00'
      && declared?.retry_delay_max === undefined;
    if (!isUntouched) return [];
  }
  return FALLBACK_DELAYS[kindOf(source)];
}
