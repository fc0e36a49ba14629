import type { AsyncResource } from 'node:async_hooks';
import type { Member } from '../cluster/member';
import type { Lease } from './lease';
import { Loop } from './loop';
import type { Offer, Result } from './protocol';
import type { Run } from './run';
import type { Server } from './server';
import type { Settings } from './settings';
import { NO_OFFER, type Slots } from './slots';

/** What the loop of a node has of the whole worker. */
export interface NodeContext {
  slots: Slots<Loop>;
  scope: AsyncResource;
  loops: Map<Member, NodeLoop>;
  /** A node lacks a group, which only the proxy may create. */
  onMissing(): void;
  stop(): void;
}

let turns = 0;

/** The loop of one node. It shares the slots with the others, so it only looks while it sleeps, and takes in turns. */
export class NodeLoop extends Loop {
  /** The node may have messages. */
  private isReady = true;
  private lastTurn = ++turns;
  /** What the call under way may fill. */
  private reserved?: Offer;
  /** The node's epoch when it was last seen; null if it was away. */
  private epoch: string | null = null;

  constructor(
    settings: Settings, server: Server, private readonly member: Member, private readonly fleet: NodeContext,
  ) {
    super(settings, server, fleet.slots, fleet.scope);
    server.onSlow = () => { this.stepAside(); };
  }

  /** For when the node may have gone away, come back, failed over, or got other buckets. */
  followNode(): void {
    const { epoch, isUp, config } = this.member;
    this.server.moveTo(config);
    if (this.epoch === (isUp ? epoch : null)) return;
    this.epoch = isUp ? epoch : null;
    this.server.renewConnections();
    this.isReady = true;
    this.callNow();
    this.stepAside();
  }

  /** For when the proxy has created queues, which still lack their options. */
  declareAgain(): void {
    this.server.declaration.request();
    this.hurry(this.declareAt - performance.now());
  }

  protected override offer(): Offer {
    const whole = this.isAway || this.peers.some((peer) => peer.isAlone) ? NO_OFFER : super.offer();
    // Only a take can find a burst drained.
    this.isReady ||= Boolean(this.settings.burst) && this.held.size === 0;
    if (!this.isReady) return whole === NO_OFFER ? whole : { ...whole, slots: 1, look: true };
    const share = this.shareOf(whole);
    if (!share) return NO_OFFER;
    this.isReady = false;
    this.lastTurn = ++turns;
    return this.reserved = share;
  }

  protected override absorb(result: Result, listed: Lease[], sentAt: number): void {
    this.reserved = undefined;
    this.isReady ||= Boolean(result.is_ready) || Boolean(result.deliveries?.length);
    super.absorb(result, listed, sentAt);
    if (result.problems?.some(({ sqlstate }) => sqlstate === '42704')) this.fleet.onMissing();
    this.passOn();
  }

  protected override noteRoom(): void {
    this.isReady ||= this.more;
    super.noteRoom();
  }

  protected override noteFailure(error: unknown): void {
    this.reserved = undefined;
    this.isReady = true;
    super.noteFailure(error);
    if (!this.isAway) void this.member.probe();
    this.stepAside();
  }

  /** Each node knows only its own deliveries. So those of the others must be known not to start. */
  protected override mayRunAlone(lease: Lease): boolean {
    return performance.now() > lease.takenAt + (lease.taken.alone_ms ?? 0)
      || this.peers.every((peer) => !peer.reserved && [...peer.held].every(({ isPromised }) => isPromised));
  }

  /** The other nodes need the slot. */
  protected override ask(run: Run): void {
    if (this.isResponsive || !run.hasSlot) super.ask(run);
    else this.finish(run);
  }

  /** A node that is given up is not worth the stop timeout. */
  protected override limitFarewell(): void {
    super.limitFarewell();
    if (!this.isLeaving || !this.isAway || this.slots.isBusyFor(this)) return;
    if (this.held.size === 0) this.deadline.ringBy(0);
    else if (this.server.isStalled) this.deadline.ringBy(performance.now() + this.settings.timing.stopAllowance);
  }

  protected override endBurst(): void {
    this.fleet.stop();
  }

  /** The other nodes, unless they are away, failing or slow. */
  private get peers(): NodeLoop[] {
    return [...this.fleet.loops.values()].filter((loop) => loop !== this && loop.isResponsive);
  }

  /** Divides what is free among the nodes that are ready. Undefined if it is empty, or others come first. */
  private shareOf(whole: Offer): Offer | undefined {
    const { peers } = this;
    const rivals = peers.filter((peer) => peer.isReady && !peer.isStopping && !peer.reserved);
    const earlier = rivals.filter((peer) => peer.lastTurn < this.lastTurn).length;
    const state = { mustWait: whole.slots + whole.ahead === 0 };
    const part = (free: number, reservedIn: (offer: Offer) => number): number => {
      const left = peers.reduce((rest, { reserved }) => rest - (reserved ? reservedIn(reserved) : 0), free);
      const own = Math.max(Math.min(Math.ceil(left / (rivals.length + 1)), left - earlier), 0);
      state.mustWait ||= free > 0 && own === 0;
      return own;
    };
    const share = {
      slots: part(whole.slots, ({ slots }) => slots),
      ahead: part(whole.ahead, ({ ahead }) => ahead),
      limits: whole.limits.map((limit) => (limit.slots === undefined ? limit : {
        ...limit,
        slots: part(limit.slots, ({ slots, limits }) => Math.min(slots, limits.find(
          ({ queue, group }) => queue === limit.queue && group === limit.group)?.slots ?? 0)),
      })),
      isBrief: true,
    };
    return state.mustWait ? undefined : share;
  }

  /** Calls on the nodes that have waited for this one, and can go on now. */
  private passOn(): void {
    const { peers } = this;
    const isAnyAlone = this.slots.isAlone;
    for (const peer of peers) {
      const mayAsk = peer.alone && [...peer.held].some(
        (lease) => lease.isSuspect && lease.isPromised && peer.mayRunAlone(lease));
      const mayTake = peer.isReady && !peer.reserved && !peer.isStopping && !isAnyAlone && peer.more
        && peer.shareOf(this.slots.offer(peer.settings.sources));
      if (mayAsk || mayTake) peer.hurry(0);
    }
  }

  /** The others do not wait for a node that is away, fails or is slow. */
  private stepAside(): void {
    if (this.isResponsive) return;
    for (const run of this.asking) this.ask(run);
    this.slots.fill();
    this.passOn();
    this.limitFarewell();
  }
}
