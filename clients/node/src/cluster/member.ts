import type { PoolClient } from 'pg';
import { codeOf, messageOf, type QueenError } from '../errors';
import { ClusterCalls, type MapRow } from '../sql/cluster';
import type { Execute } from '../sql/database';
import type { Timing } from '../worker/time';
import { configsOf, type ServerConfig } from './address';
import { Link, Unsent } from './link';

/** A probe's time is counted in ticks, so that a blocked event loop does not pass for a silent node. */
const TICKS = 10;

/** A node as a client sees it: where it is, whether it answers, and a pool of connections to it. */
export class Member {
  /** Null while the proxy says that it is away or out of date. */
  epoch: string | null = null;
  hasBuckets = false;
  /** Of the host that is in use. It is another object after a failover. */
  config: ServerConfig = {};
  /** The queues that it is taken to have. */
  readonly queues = new Set<string>();
  readonly name: string;
  private connection?: string;
  private hasAddress = false;
  private link?: Link;
  private renewAt = 0;
  /** Why this client cannot use it, whatever the proxy says. */
  private trouble?: string;
  private probing?: { done: Promise<void>; link: Link };

  constructor(
    readonly number: number,
    private readonly proxy: ServerConfig,
    private readonly timing: Timing,
    private readonly onChange: () => void,
  ) {
    this.name = `node ${number}`;
  }

  get isUp(): boolean {
    return this.epoch !== null && this.trouble === undefined;
  }

  get absence(): string {
    return this.trouble ?? `${this.name} is away, is out of date, or refuses the role's login from the proxy`;
  }

  update({ epoch, buckets, connection, options }: MapRow): void {
    const isNews = epoch !== this.epoch || connection !== this.connection;
    this.epoch = epoch;
    this.hasBuckets = buckets.length > 0;
    if (!isNews) return;
    this.endProbe();
    if (connection !== this.connection) {
      this.connection = connection;
      this.hasAddress = options.service === undefined || (options.host ?? options.hostaddr) !== undefined;
      // Of several hosts, the proxy names first the one that is this node now.
      this.settle(configsOf(this.proxy, options)[0] ?? {}, this.hasAddress ? undefined
        : `${this.name} is known only as a service; pass host, port and dbname to add_node`);
    } else {
      this.renew();
      this.settle(this.config, this.trouble);
    }
    if (!this.isUp) void this.probe();
  }

  readonly execute: Execute = (statement) => this.call((link) => link.execute(statement));

  connect(): Promise<PoolClient> {
    return this.call((link) => link.connect());
  }

  /** While the call is slow, and if it breaks, finds out whether the node still answers. */
  async watch<T>(call: Promise<T>, onSlow?: () => void): Promise<T> {
    const timer = setInterval(() => {
      onSlow?.();
      void this.probe();
    }, this.timing.slow);
    try {
      return await call;
    } catch (error) {
      if (codeOf(error).startsWith('08')) void this.probe();
      if ((error as QueenError).code === 'QN005' && performance.now() >= this.renewAt) this.renew();
      throw error;
    } finally {
      clearInterval(timer);
    }
  }

  /** Finds out on a new connection whether it answers. Never rejects. */
  async probe(): Promise<void> {
    if (this.epoch === null || !this.hasAddress) return;
    if (!this.probing) {
      const link = new Link(this.name, this.config);
      this.probing = { link, done: this.ask(link) };
    }
    await this.probing.done;
  }

  close(): void {
    this.epoch = null;
    this.endProbe();
    this.link?.close();
  }

  private async ask(link: Link): Promise<void> {
    let ticks = 0;
    const timer = setInterval(() => {
      if (++ticks === TICKS) link.close('it does not answer');
    }, this.timing.nodeTimeout / TICKS);
    let trouble;
    try {
      await new ClusterCalls(link.execute).checkNode(this.number, this.epoch);
    } catch (error) {
      // A refusal is an answer.
      if (error instanceof Unsent && error.code === '08001') trouble = messageOf(error);
      else if (codeOf(error) === '08006') trouble = `${this.name}: it does not answer`;
    }
    clearInterval(timer);
    if (this.probing?.link !== link) return;
    this.endProbe();
    if (trouble !== this.trouble) this.settle(this.config, trouble);
  }

  /** Its address may have moved to another server, while the open connections still lead to the old one. */
  private renew(): void {
    this.link?.renew();
    this.renewAt = performance.now() + this.timing.mapInterval;
  }

  private endProbe(): void {
    this.probing?.link.close();
    this.probing = undefined;
  }

  private settle(config: ServerConfig, trouble: string | undefined): void {
    this.trouble = trouble;
    if (config !== this.config || !this.isUp) {
      this.link?.close(this.isUp ? 'it has another address now' : 'it is away');
      this.link = undefined;
    }
    this.config = config;
    queueMicrotask(this.onChange);
  }

  private async call<T>(work: (link: Link) => Promise<T>): Promise<T> {
    if (!this.isUp) throw new Unsent(this.absence, '08001');
    return this.watch(work(this.link ??= new Link(this.name, this.config)));
  }
}
