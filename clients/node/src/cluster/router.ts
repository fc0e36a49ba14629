import { codeOf } from '../errors';
import { QUEEN } from '../sql/calls';
import { routed } from '../sql/cluster';
import { ProducerCalls, type Sending } from '../sql/producer';
import { locate } from './buckets';
import { Unsent } from './link';
import type { BucketMap } from './map';
import type { Member } from './member';

/** Takes a send straight to its node. The proxy gets whatever needs more, such as a split, a wait or a new queue. */
export class Router extends ProducerCalls {
  private readonly pending = new Set<Promise<unknown>>();
  private turn = Math.floor(Math.random() * 256);

  constructor(private readonly map: BucketMap) {
    super((statement) => this.track(map.proxy.execute(statement)), 'queen_cluster');
  }

  /** Lets the calls under way end first. */
  async close(): Promise<void> {
    await Promise.allSettled(this.pending);
    this.map.close();
  }

  protected override send(sending: Sending): Promise<string[]> {
    return this.track(this.route(sending));
  }

  private track<T>(call: Promise<T>): Promise<T> {
    this.pending.add(call);
    return call.finally(() => this.pending.delete(call));
  }

  private async route(sending: Sending): Promise<string[]> {
    const { map } = this;
    await map.load();
    const buckets = await locate(sending, map.encoding, map.proxy.execute);
    for (const member of this.membersFor(buckets)) {
      try {
        return await this.ids(sending.statement(QUEEN, routed(sending.queue, member.number, member.epoch)),
          member.execute);
      } catch (error) {
        if (codeOf(error) === 'QN005') void map.refresh();
        if (['QN005', 'QN006'].includes(codeOf(error))) break;
        if (!(error instanceof Unsent) || buckets.length) throw error;
      }
    }
    return super.send(sending);
  }

  /** The nodes that can take all of a send, in the order in which to try them. */
  private membersFor(buckets: number[]): Member[] {
    const [owner, ...others] = new Set(buckets.map((bucket) => this.map.owners[bucket]));
    if (buckets.length) return owner && others.length === 0 ? [owner] : [];
    const usable = this.map.members.filter((member) => member.isUp && member.hasBuckets);
    const first = this.turn++ % usable.length;
    return [...usable.slice(first), ...usable.slice(0, first)];
  }
}
