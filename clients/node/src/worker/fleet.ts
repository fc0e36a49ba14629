import { AsyncResource } from 'node:async_hooks';
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { BucketMap } from '../cluster/map';
import type { Member } from '../cluster/member';
import { HandlerNode } from '../cluster/transaction';
import { DAY } from '../duration';
import { codeOf, ignore, Outdated } from '../errors';
import { ClusterCalls } from '../sql/cluster';
import { ConsumerCalls } from '../sql/consumer';
import { Declaration } from './declaration';
import type { Loop } from './loop';
import { NodeLoop, type NodeContext } from './node-loop';
import type { Logger } from './options';
import { WorkerCalls } from './protocol';
import { Server } from './server';
import type { Settings } from './settings';
import { Slots } from './slots';

const UPDATE_INTERVAL = 1000;

/** A worker in a cluster: declares its queues through the proxy, and keeps a loop for each node of the map. */
export class Fleet implements NodeContext {
  readonly loops = new Map<Member, NodeLoop>();
  readonly slots: Slots<Loop>;
  readonly scope = new AsyncResource('QueenWorker');
  private isQuiet = false;
  private isStopping = false;
  private readonly worker = randomUUID();
  private readonly map: BucketMap;
  private readonly proxy: WorkerCalls;
  private readonly declaration: Declaration;
  private readonly nodeDeclarations = new WeakMap<Member, Declaration>();
  private readonly results: Promise<number>[] = [];
  /** The nodes on which the proxy has been asked to create the queues. */
  private readonly informed = new WeakSet<Member>();
  private isDeclaring = false;
  /** What was last logged about the map, and each node. */
  private readonly troubles = new Map<string, string | undefined>();

  constructor(private readonly settings: Settings) {
    this.slots = new Slots(settings);
    // Each handler can have a transaction, even if all are on one node.
    this.map = new BucketMap({ max: settings.concurrency, ...settings.config }, settings.timing);
    this.proxy = new WorkerCalls(this.map.proxy.execute, { worker: this.worker, extension: 'queen_cluster' });
    this.declaration = new Declaration(settings, settings.log);
  }

  /** Why the worker can take messages on no node. */
  get obstacle(): string | undefined {
    const obstacles = [...this.loops.values()].map((loop) => loop.obstacle);
    return obstacles.includes(undefined) ? undefined : obstacles[0] ?? 'the worker is starting';
  }

  get needsRestart(): boolean {
    return this.loops.size > 0 && [...this.loops.values()].every((loop) => loop.needsRestart);
  }

  /** Fails, and closes the connections, if the worker could not work on any node. */
  async prepare(): Promise<void> {
    try {
      await this.awaitProxyUpdate();
      await this.map.load();
      await Promise.any(this.map.members.map(async (member) => {
        await member.probe();
        await new ClusterCalls(member.execute).checkNode(member.number, null);
      })).catch((error: unknown) => { throw (error as AggregateError).errors[0]; });
      for (const member of this.map.members) if (member.isUp) this.informed.add(member);
      await this.declaration.send(this.proxy);
      await this.greetNodes();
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

  quiet(): void {
    this.isQuiet = true;
    for (const loop of this.loops.values()) loop.quiet();
  }

  stop(): void {
    this.isStopping = true;
    if (this.loops.size === 0) this.map.close();
    for (const loop of this.loops.values()) loop.stop();
  }

  onMissing(): void {
    this.declaration.request();
    void this.declareIfDue();
  }

  /** Fails for the application's own mistakes. The trouble of a single node is left to its loop. */
  private async greetNodes(): Promise<void> {
    for (const member of this.map.members) this.nodeDeclarations.set(member, this.newDeclaration(member));
    const members = this.map.members.filter((member) => member.isUp);
    const errors = await Promise.all(members.map((member) => new ConsumerCalls(member.execute).checkVersion()
      .then(() => this.declarationOn(member).sendFirst(new WorkerCalls(member.execute, { worker: this.worker })))
      .catch((error: unknown) => error)));
    for (const error of errors) {
      const isMistake = /^(22|42)/.test(codeOf(error)) && errors.every(Boolean);
      if (error instanceof Outdated ? this.settings.burst : isMistake) throw error;
    }
  }

  /** Until then, the proxy refuses to tell the map. */
  private async awaitProxyUpdate(): Promise<void> {
    for (;;) {
      const error = await new ConsumerCalls(this.map.proxy.execute).checkVersion('queen_cluster')
        .catch((reason: unknown) => {
          if (reason instanceof Outdated && !this.settings.burst && !this.isStopping) return reason;
          throw reason;
        });
      this.report('version', error?.message, 'queen_cluster is updated');
      if (!error) return;
      await sleep(UPDATE_INTERVAL);
    }
  }

  private newDeclaration(member: Member): Declaration {
    return new Declaration(this.settings, this.logOf(member), true);
  }

  private declarationOn(member: Member): Declaration {
    const declaration = this.nodeDeclarations.get(member) ?? this.newDeclaration(member).asRepeatOf(this.declaration);
    this.nodeDeclarations.set(member, declaration);
    return declaration;
  }

  /** Nothing waits for this, since the proxy may hang. */
  private async declareIfDue(): Promise<void> {
    if (this.isDeclaring || this.isStopping || performance.now() < this.declaration.dueAt) return;
    this.isDeclaring = true;
    try {
      await this.declaration.send(this.proxy);
      for (const loop of this.loops.values()) loop.declareAgain();
    } catch (error) {
      if (this.loops.size) this.declaration.noteFailure(error);
    } finally {
      this.isDeclaring = false;
    }
  }

  private follow(): void {
    const { members, trouble } = this.map;
    this.report('map', trouble && `${trouble}; going on with the last map`, 'the proxy answers again');
    for (const member of this.isStopping ? [] : members) {
      this.report(member.name, member.isUp ? undefined : member.absence, `${member.name} is back`);
      if (!this.loops.has(member)) this.attend(member);
      if (!member.isUp || this.informed.has(member)) continue;
      this.informed.add(member);
      this.declaration.request();
    }
    void this.declareIfDue();
    for (const [member, loop] of this.loops) {
      if (!members.includes(member)) loop.stop();
      loop.followNode();
    }
  }

  private logOf({ name }: Member): Logger {
    const write = (level: keyof Logger) => (message: string) => this.settings.log[level](`${name}: ${message}`);
    return { info: write('info'), warn: write('warn') };
  }

  private attend(member: Member): void {
    const node = new HandlerNode(this.map, member);
    const log = this.logOf(member);
    const settings = { ...this.settings, log, sources: this.settings.sources.map((source) => ({ ...source, node })) };
    const server = new Server(settings, this.worker, this.declarationOn(member), member);
    const loop = new NodeLoop(settings, server, member, this);
    if (this.isQuiet) loop.quiet();
    this.loops.set(member, loop);
    // It begins when it knows the others of this map.
    this.results.push(Promise.resolve().then(async () => {
      const unrecorded = await loop.work();
      this.loops.delete(member);
      if (this.isStopping) return unrecorded;
      log.info(`it has left the cluster${unrecorded ? `, before ${unrecorded} outcome(s) were recorded` : ''}`);
      return 0;
    }));
  }

  private report(topic: string, trouble: string | undefined, relief?: string): void {
    if (this.isStopping || trouble === this.troubles.get(topic)) return;
    this.troubles.set(topic, trouble);
    if (trouble !== undefined) this.settings.log.warn(trouble);
    else if (relief !== undefined) this.settings.log.info(relief);
  }
}
