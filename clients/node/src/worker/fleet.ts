import { BucketMap } from '../cluster/map';
import type { Member } from '../cluster/member';
import { HandlerNode } from '../cluster/transaction';
import { DAY } from '../duration';
import { ignore, messageOf } from '../errors';
import { ClusterCalls } from '../sql/cluster';
import { ConsumerCalls } from '../sql/consumer';
import { ProducerCalls } from '../sql/producer';
import { Budget } from './budget';
import { Dispatcher, type Settings } from './dispatcher';
import type { Logger } from './options';
import { prepare } from './retries';

/** A worker in a cluster: declares its queues through the proxy, and keeps a dispatcher for each node of the map. */
export class Fleet {
  readonly budget: Budget;
  readonly dispatchers = new Map<Member, Dispatcher>();
  isStopping = false;
  private readonly map: BucketMap;
  private readonly consumer: ConsumerCalls;
  private readonly producer: ProducerCalls;
  private readonly results: Promise<number>[] = [];
  /** The nodes that have got the declarations. */
  private readonly informed = new WeakSet<Member>();
  private isDeclaring = false;
  /** What was last logged about the map, the declarations, and each node. */
  private readonly troubles = new Map<string, string | undefined>();

  constructor(private readonly settings: Settings) {
    this.budget = new Budget(settings.concurrency);
    // Each handler can have a transaction, even if all are on one node.
    this.map = new BucketMap({ max: settings.concurrency, ...settings.config }, settings.timing);
    this.consumer = new ConsumerCalls(this.map.proxy.execute, { extension: 'queen_cluster' });
    this.producer = new ProducerCalls(this.map.proxy.execute, 'queen_cluster');
  }

  /** Fails, and closes the connections, if the worker could not work on any node. */
  async prepare(): Promise<void> {
    try {
      await this.consumer.wait(this.settings.sources, 0);
      await this.map.load();
      await Promise.any(this.map.members.map(async (member) => {
        await member.probe();
        await new ClusterCalls(member.execute).checkNode(member.number, null);
      })).catch((error: unknown) => { throw (error as AggregateError).errors[0]; });
      await this.declare();
    } catch (error) {
      this.map.close();
      if (!this.isStopping) throw error;
    }
  }

  /** Works until it is stopped. Returns the number of deliveries whose outcomes could not be recorded. */
  async work(): Promise<number> {
    // While all nodes are away, nothing else keeps the process alive.
    const alive = setInterval(ignore, DAY);
    this.map.onChange = () => { this.follow(); };
    if (!this.isStopping) this.follow();
    let unrecorded = 0;
    // This includes the nodes that join meanwhile.
    for (const result of this.results) unrecorded += await result;
    clearInterval(alive);
    this.map.close();
    return unrecorded;
  }

  stop(): void {
    this.isStopping = true;
    if (this.dispatchers.size === 0) this.map.close();
    for (const dispatcher of this.dispatchers.values()) dispatcher.stop();
  }

  /** For a node that lacks a queue or a group. It returns at once, since the proxy may hang. */
  inform(member: Member): void {
    this.informed.delete(member);
    if (this.isDeclaring || this.isStopping) return;
    this.isDeclaring = true;
    void this.declare().then(() => undefined, messageOf).then((trouble) => {
      this.isDeclaring = false;
      this.report('declarations', trouble && `the queues could not be declared: ${trouble}; trying again`);
    });
  }

  private async declare(): Promise<void> {
    const { sources, log } = this.settings;
    const reached = this.map.members.filter((member) => member.epoch !== null);
    for (const source of sources) await prepare(source, this.consumer, this.producer, log);
    for (const member of reached) this.informed.add(member);
  }

  private follow(): void {
    const { members, trouble } = this.map;
    this.report('map', trouble && `${trouble}; going on with the last map`, 'the proxy answers again');
    for (const member of this.isStopping ? [] : members) {
      this.report(member.name, member.isUp ? undefined : member.absence, `${member.name} is back`);
      if (!this.dispatchers.has(member)) this.attend(member);
      if (member.isUp && !this.informed.has(member)) this.inform(member);
    }
    for (const [member, dispatcher] of this.dispatchers) {
      if (!members.includes(member)) dispatcher.stop();
      dispatcher.followNode();
    }
  }

  private attend(member: Member): void {
    const { settings } = this;
    const node = new HandlerNode(this.map, member);
    const write = (level: keyof Logger) => (message: string) => settings.log[level](`${member.name}: ${message}`);
    const log = { info: write('info'), warn: write('warn') };
    const sources = settings.sources.map((source) => ({ ...source, node }));
    const dispatcher = new Dispatcher({ ...settings, log, sources }, this, member);
    this.dispatchers.set(member, dispatcher);
    this.introduce();
    // It begins when it knows the others of this map.
    this.results.push(Promise.resolve().then(async () => {
      const unrecorded = await dispatcher.work();
      this.dispatchers.delete(member);
      this.introduce();
      if (this.isStopping) return unrecorded;
      log.info(`it has left the cluster${unrecorded ? `, before ${unrecorded} outcome(s) were recorded` : ''}`);
      return 0;
    }));
  }

  private introduce(): void {
    const all = [...this.dispatchers.values()];
    for (const dispatcher of all) dispatcher.peers = all.filter((other) => other !== dispatcher);
  }

  private report(topic: string, trouble: string | undefined, relief?: string): void {
    if (this.isStopping || trouble === this.troubles.get(topic)) return;
    this.troubles.set(topic, trouble);
    if (trouble !== undefined) this.settings.log.warn(trouble);
    else if (relief !== undefined) this.settings.log.info(relief);
  }
}
