import { hostname } from 'node:os';
import { isatty } from 'node:tty';
import { inspect } from 'node:util';
import type { ClientConfig } from 'pg';
import { checkDefaults, checkFunction, checkOptions, count, kindOf, textOf, warnOnce } from '../checks';
import { checkCodec } from '../codec';
import { clientConfig } from '../config';
import { milliseconds, SECOND } from '../duration';
import { escapeCharacters, ignore, QueenError } from '../errors';
import type { TransactionOf, TransactionSource } from '../flow-types';
import { isDatabase } from '../sql/drivers';
import { CRON_OPTIONS } from '../sql/producer';
import { openerOf } from '../sql/transactions';
import type { AnyQueues, CronOptions, QueueName } from '../types';
import { defaultApplication } from './application';
import { ruleOf, sealRule, withOwner } from './declaration';
import type { Job, Message } from './delivery';
import { Failures } from './failures';
import { Fleet } from './fleet';
import { serveHealth } from './health';
import { Loop } from './loop';
import type {
  BatchOptions, ConsumeOptions, InTransaction, Logger, Middleware, PartitionOptions, RunOptions, WorkerOptions,
  WorkOptions,
} from './options';
import { Server } from './server';
import type { Settings } from './settings';
import type { Slots } from './slots';
import { DEFAULT_TIMING } from './time';

const SHARED_OPTIONS = ['connection', 'cluster', 'concurrency', 'prefetch', 'stopTimeout'];
const WORK_OPTIONS = ['concurrency', 'timeout', 'parse', 'queueOptions'];
const CONSUME_OPTIONS = [...WORK_OPTIONS, 'group', 'start', 'retries'];
const DEFAULT_BATCH_SIZE = 100;
const MAX_PARTITIONS = 1000;
const MAX_PREFETCH = 10_000;
const MAX_PACE = 1000;

/** For the application's own clean-up, if handlers run on after a stop. */
const TIME_TO_EXIT = SECOND / 10;

/** It gets one delivery and perhaps a transaction, or a batch and a signal. */
type Handler = (given: never, second: never) => unknown;

const toStandardError = (message: string) => { console.error('pg-queen: %s', message); };

/** Errors quote messages, which must neither steer a terminal nor pass for lines of the log. */
function safely(logger: Logger): Logger {
  if (typeof logger.warn !== 'function') warnOnce('the logger has no method warn, so failures are not logged');
  const write = (level: keyof Logger) => (message: string) => {
    try {
      logger[level](escapeCharacters(message, /(?![\n\t])\p{Cc}/gu).replace(/\n(?! {4})/g, '\n    '));
    } catch {
      // There is nowhere left to report it.
    }
  };
  return { info: write('info'), warn: write('warn') };
}

function flag(value: unknown, name: string): boolean {
  if (typeof value === 'boolean') return value;
  throw new TypeError(`${name} must be true or false`);
}

function paceOf(text: string | undefined): number | undefined {
  if (!text) return undefined;
  if (/^\d+$/.test(text) && Number(text) <= MAX_PACE) return Number(text);
  throw new QueenError(`QUEEN_PACE must be from 0 to ${MAX_PACE} milliseconds, and not ${JSON.stringify(text)}`);
}

/** A name as it comes back from the server. JavaScript may pass a number, or half of a surrogate pair. */
function asText(name: string | number | null | undefined): string {
  if (name === undefined || name === null) throw new TypeError('a queue needs a name');
  if (Array.isArray(name) && name.length !== 1) throw new TypeError('a handler has one queue, and one group');
  return Buffer.from(textOf(name)).toString();
}

function configOf(connection: WorkerOptions['connection']): ClientConfig {
  if (isDatabase(connection)) {
    throw new TypeError('a worker opens its own connections; pass a URL or a configuration, such as pool.options');
  }
  const { codec, defaults, onConnect } = Object(connection) as Record<string, unknown>;
  if (codec) throw new TypeError('codec is an option of the worker, not of its connection');
  checkDefaults(defaults);
  if (onConnect) warnOnce("a worker does not call onConnect; pass settings as options: '-c name=value'");
  // This finds the process behind a session. PostgreSQL keeps 63 bytes of it.
  return clientConfig(connection, `pg-queen ${hostname().replace(/[^ -~]/g, '?').slice(0, 43)}:${process.pid}`);
}

function listOf(sources: Settings['sources']): string {
  const names = sources.slice(0, 20).map(({ queue, group }) => (group === undefined ? queue : `${queue} (${group})`));
  return names.join(', ') + (sources.length > names.length ? ` and ${sources.length - names.length} more` : '');
}

/** The calls of `run` in this process that have not returned, and the slots that others have left behind. */
let running = 0;
const stopped: Slots[] = [];

/** They would run beside the next delivery of their messages, and finish them twice. */
function endStragglers(log: Logger): void {
  const left = stopped.splice(0);
  if (left.length === 0) return;
  setTimeout(() => {
    if (!left.some((slots) => slots.hasStragglersOfStop)) return;
    log.warn('ending the process, since handlers still run whose messages were given back');
    process.exit();
  }, TIME_TO_EXIT).unref();
}

/** Runs handlers for any number of queues. `Queues` maps their names to their messages' types. */
export class Worker<Queues = AnyQueues> {
  /** @internal */
  readonly settings: Settings;
  /** @internal */
  private loop?: Loop | Fleet;
  /** @internal Ends the wait for a codec at the start. */
  private abortStart?: () => void;
  /** @internal */
  private state: 'working' | 'quiet' | 'stopping' = 'working';
  private unrecorded = Promise.resolve(0);

  constructor(options: WorkerOptions = {}) {
    checkOptions(options, [...SHARED_OPTIONS, 'logger', 'onError', 'codec', 'application', 'defaults']);
    checkDefaults(options.defaults);
    if (options.onError) checkFunction(options.onError, 'onError');
    const log = safely(options.logger ?? { info: toStandardError, warn: toStandardError });
    this.settings = {
      config: configOf(options.connection),
      application: options.application ? textOf(options.application) : undefined,
      cluster: flag(options.cluster ?? false, 'cluster'),
      concurrency: count(options.concurrency ?? 10, 'concurrency'),
      prefetch: count(options.prefetch ?? 0, 'prefetch', MAX_PREFETCH, 0),
      stopTimeout: milliseconds(options.stopTimeout ?? 25 * SECOND),
      log,
      failures: new Failures(options.onError, log),
      codec: checkCodec(options.codec),
      sources: [],
      rules: [],
      middleware: [],
      timing: { ...DEFAULT_TIMING },
    };
  }

  /** Handles each job in a transaction, in which the handler's writes and the job's completion commit together. */
  work<Name extends QueueName<Queues>, Source extends TransactionSource>(
    queue: Name, handler: (job: Job<Queues[Name], Queues>, transaction: TransactionOf<Source>) => unknown,
    ...options: [WorkOptions<Queues[Name]> & InTransaction<Source>]): this;
  /** Handles the jobs of a work queue. What the handler returns is the job's result; if it throws, it is retried. */
  work<Name extends QueueName<Queues>>(
    queue: Name, handler: (job: Job<Queues[Name], Queues>) => unknown, options?: WorkOptions<Queues[Name]>): this;
  work<Name extends QueueName<Queues>>(
    // eslint-disable-next-line @typescript-eslint/unified-signatures -- with a union, `job` would not be inferred
    queue: Name, handler: (job: Job<Queues[Name]>) => unknown, options?: WorkOptions<Queues[Name]>): this;
  work(queue: string, handler: Handler, options: WorkOptions<unknown> = {}): this {
    checkOptions(options, [...WORK_OPTIONS, 'transaction']);
    return this.add(queue, handler, options);
  }

  /** Handles the jobs of a work queue in batches of those that are ready. If the handler throws, all are retried. */
  workBatch<Name extends QueueName<Queues>>(
    queue: Name,
    handler: (jobs: Job<Queues[Name]>[], signal: AbortSignal) => unknown,
    options: WorkOptions<Queues[Name]> & BatchOptions = {},
  ): this {
    checkOptions(options, [...WORK_OPTIONS, 'batchSize']);
    return this.add(queue, handler, { ...options, batchSize: options.batchSize ?? DEFAULT_BATCH_SIZE });
  }

  /** Handles each message in a transaction, in which the handler's writes and its acknowledgement commit together. */
  consume<Name extends QueueName<Queues>, Source extends TransactionSource>(
    queue: Name, handler: (message: Message<Queues[Name]>, transaction: TransactionOf<Source>) => unknown,
    ...options: [ConsumeOptions<Queues[Name]> & InTransaction<Source>]): this;
  /** Handles the messages of a log queue, each partition in order. If the handler throws, its partition waits. */
  consume<Name extends QueueName<Queues>>(
    queue: Name, handler: (message: Message<Queues[Name]>) => unknown, options?: ConsumeOptions<Queues[Name]>): this;
  consume(queue: string, handler: Handler, options: ConsumeOptions<unknown> = {}): this {
    checkOptions(options, [...CONSUME_OPTIONS, 'transaction']);
    return this.add(queue, handler, { ...options, group: options.group ?? 'default' });
  }

  /** Handles the messages of a log queue in batches of one partition, or of `maxPartitions`, each in order. */
  consumeBatch<Name extends QueueName<Queues>>(
    queue: Name,
    handler: (messages: Message<Queues[Name]>[], signal: AbortSignal) => unknown,
    options: ConsumeOptions<Queues[Name]> & BatchOptions & PartitionOptions = {},
  ): this {
    checkOptions(options, [...CONSUME_OPTIONS, 'batchSize', 'maxPartitions']);
    if (options.maxPartitions !== undefined) count(options.maxPartitions, 'maxPartitions', MAX_PARTITIONS);
    const { group, maxPartitions = 1, batchSize = Math.max(DEFAULT_BATCH_SIZE, maxPartitions) } = options;
    return this.add(queue, handler, { ...options, group: group ?? 'default', batchSize });
  }

  /** Adds a cron rule, which the database runs. Once it has left the code, this application's workers delete it. */
  cron<Name extends QueueName<Queues>>(
    queue: Name, name: string, schedule: string, message: Queues[Name], options: CronOptions = {},
  ): this {
    const { rules } = this.settings;
    checkOptions(options, CRON_OPTIONS);
    if (this.loop) throw new Error('add cron rules before the worker starts');
    if ([queue, name, schedule].some((text) => typeof text !== 'string')) {
      throw new TypeError('the queue, name and schedule of a cron rule must be strings');
    }
    if (rules.some((rule) => rule.queue === queue && rule.name === name)) {
      throw new Error(`queue "${queue}" has a cron rule "${name}" already`);
    }
    rules.push(ruleOf(queue, name, schedule, message, options));
    return this;
  }

  /** Wraps every call of a handler. The middleware that is added first is the outermost. */
  use(middleware: Middleware): this {
    checkFunction(middleware, 'the middleware');
    this.settings.middleware.push(middleware);
    return this;
  }

  /** Connects, declares the queues, and begins to work. Once it has resolved, no error ends the worker. */
  async start(options: RunOptions = {}): Promise<void> {
    const settings = this.settingsFor(options);
    const { sources, log } = settings;
    if (this.loop) throw new Error('the worker is running already');
    if (sources.length === 0) throw new Error('the worker has no handlers; call work() or consume() first');
    settings.pace = paceOf(process.env.QUEEN_PACE);
    const loop = this.loop = settings.cluster ? new Fleet(settings) : new Loop(settings, new Server(settings));
    this.state = 'working';
    const goesOn = () => this.state !== 'stopping';
    const health = serveHealth(process.env.QUEEN_HEALTH, (path) => {
      if (loop.needsRestart) return "the database refuses the worker's login";
      if (path === '/live') return undefined;
      return this.state === 'working' ? loop.obstacle : 'the worker is stopping';
    });
    const prepared = health.then(async () => {
      if (goesOn()) await this.sealRules(settings);
      if (goesOn()) await loop.prepare();
    });
    this.unrecorded = prepared.then(() => loop.work(), () => 0).finally(async () => {
      await health.then((end) => { end(); }, ignore);
      await settings.failures.flush();
      this.loop = undefined;
    });
    await prepared.catch(async (error: unknown) => {
      await this.unrecorded;
      throw error;
    });
    if (goesOn()) log.info(`worker started on ${listOf(sources)}`);
  }

  /** Takes no more messages. The handlers go on without a deadline, and the worker stays until it is stopped. */
  quiet(): void {
    if (!this.loop || this.state !== 'working') return;
    this.state = 'quiet';
    this.settings.log.info('taking no more messages until the worker is stopped');
    this.loop.quiet();
  }

  /**
   * Takes no more messages, and waits for the handlers. After `stopTimeout` it interrupts them, and gives their
   * messages back without using an attempt. Rejects if the database could not be told.
   */
  stop(): Promise<void>;
  async stop(unexpected?: unknown): Promise<void> {
    // As a listener, it gets the name of a signal.
    if (unexpected && typeof unexpected !== 'string') warnOnce('stop() takes no options; see stopTimeout');
    if (!this.loop) return;
    this.requestStop();
    await this.stopped();
  }

  /**
   * Starts the worker, stops it on SIGTERM or SIGINT, and resolves when it has stopped. If handlers run on after such a
   * stop, although their messages were given back, it then ends the process. SIGTSTP makes the worker quiet.
   */
  async run(options: RunOptions = {}): Promise<void> {
    let firstAt: number | undefined;
    const onSignal = (signal: NodeJS.Signals) => {
      firstAt ??= performance.now();
      // One Ctrl-C arrives twice under npm, which passes on the signal that the terminal also sends.
      if (signal === 'SIGINT' && performance.now() > firstAt + SECOND) process.exit(130);
      this.requestStop();
    };
    const quiet = () => { this.quiet(); };
    process.on('SIGTERM', onSignal).on('SIGINT', onSignal);
    // At a terminal, it is Ctrl-Z.
    if (!isatty(0)) process.on('SIGTSTP', quiet);
    const started = this.start(options);
    const slots = this.loop?.slots;
    running++;
    try {
      await started;
      await this.stopped();
    } finally {
      process.off('SIGTERM', onSignal).off('SIGINT', onSignal).off('SIGTSTP', quiet);
      if (firstAt !== undefined && slots?.hasStragglersOfStop) stopped.push(slots);
      if (--running === 0) endStragglers(this.settings.log);
    }
  }

  /** @internal */
  settingsFor(options: RunOptions): Settings {
    checkOptions(options, [...SHARED_OPTIONS, 'queues', 'burst']);
    const { settings } = this;
    const application = settings.application ?? defaultApplication();
    const { concurrency = settings.concurrency, stopTimeout = settings.stopTimeout, queues, burst } = options;
    if (queues && !Array.isArray(queues)) throw new TypeError(`queues must be an array, not ${kindOf(queues)}`);
    if (burst && typeof burst !== 'boolean') warnOnce(`burst is ${kindOf(burst)}, which counts as true`);
    const sources = settings.sources.filter(({ queue }) => queues?.includes(queue) ?? true);
    const unknown = queues?.find((queue) => !sources.some((source) => source.queue === queue));
    if (unknown !== undefined) throw new QueenError(`the worker has no handler for queue "${unknown}"`);
    return {
      ...settings, sources, burst, application,
      rules: withOwner(settings.rules, settings.sources, application),
      config: options.connection === undefined ? settings.config : configOf(options.connection),
      cluster: flag(options.cluster ?? settings.cluster, 'cluster'),
      concurrency: count(concurrency, 'concurrency'),
      prefetch: count(options.prefetch ?? settings.prefetch, 'prefetch', MAX_PREFETCH, 0),
      stopTimeout: milliseconds(stopTimeout),
    };
  }

  /** @internal Once for each start, so that repeated declarations have the same ciphertext. */
  private async sealRules(settings: Settings): Promise<void> {
    const { codec, rules } = settings;
    if (!codec) return;
    await Promise.race([
      Promise.all(rules.map((rule) => sealRule(codec, rule))).then((sealed) => { settings.rules = sealed; }),
      new Promise<void>((resolve) => { this.abortStart = resolve; }),
    ]);
  }

  /** @internal */
  private requestStop(): void {
    this.state = 'stopping';
    this.loop?.stop();
    this.abortStart?.();
  }

  private async stopped(): Promise<void> {
    const left = await this.unrecorded;
    if (left === 0) return;
    throw new QueenError(`${left} outcome(s) could not be recorded or confirmed; those messages may run again`);
  }

  private add(
    name: string, handler: Handler,
    options: ConsumeOptions<unknown> & BatchOptions & PartitionOptions & Partial<InTransaction<unknown>>,
  ): this {
    const { sources, codec } = this.settings;
    const { batchSize, concurrency, timeout, transaction, start = 'earliest', retries = 'standard' } = options;
    const queue = asText(name);
    const group = options.group === undefined ? undefined : asText(options.group);
    if (this.loop) throw new Error('add handlers before the worker starts');
    checkFunction(handler, `the handler of queue "${queue}"`);
    if (options.parse) checkFunction(options.parse, `parse of queue "${queue}"`);
    if ('transaction' in Object(options) && transaction !== 'node') openerOf(transaction, 'transaction');
    if (!['standard', 'unlimited'].includes(retries)) {
      throw new TypeError(`retries must be 'standard' or 'unlimited', not ${inspect(retries)}`);
    }
    if (options.queueOptions) checkOptions(options.queueOptions, Object.keys(options.queueOptions));
    if (sources.some((source) => source.queue === queue && source.group === group)) {
      throw new Error(`queue "${queue}" has a handler already${group === undefined ? '' : ` in group "${group}"`}`);
    }
    sources.push({
      queue,
      group,
      codec,
      start: start instanceof Date ? start.toISOString() : start,
      batchSize: batchSize === undefined ? undefined : count(batchSize, 'batchSize', 10_000),
      maxPartitions: options.maxPartitions,
      concurrency: concurrency === undefined ? Infinity : count(concurrency, 'concurrency'),
      timeout: timeout === undefined ? undefined : count(Math.ceil(milliseconds(timeout)), 'timeout'),
      parse: options.parse,
      queueOptions: options.queueOptions ?? {},
      transaction,
      handler: batchSize === undefined
        ? (call, ...within) => (handler as (...given: unknown[]) => unknown)(call.deliveries[0], ...within)
        : (call) => handler(call.deliveries as never, call.signal as never),
      load: { occupied: 0 },
      leaseSize: 1,
      partitions: new Map(),
      suspects: new Map(),
    });
    return this;
  }
}
