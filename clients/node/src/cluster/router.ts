import { setTimeout as sleep } from 'node:timers/promises';
import { codeOf, messageOf, QueenError } from '../errors';
import { QUEEN } from '../sql/calls';
import { ClusterCalls, routed } from '../sql/cluster';
import type { Execute } from '../sql/database';
import { DEFAULT_PARTITION, ProducerCalls, type Sending } from '../sql/producer';
import { bucketsOf } from './buckets';
import { Unsent } from './link';
import type { BucketMap } from './map';
import type { Member } from './member';

const LONGEST_PAUSE = 250;

/** The bucket of each of the partitions. JavaScript knows few encodings, so in the others a server is asked. */
export async function locate({ queue, partitions }: Sending, map: BucketMap, server: () => Execute): Promise<number[]> {
  const names = partitions.map((name) => String(name === DEFAULT_PARTITION ? queue as unknown : name));
  const isKnown = ['UTF8', 'SQL_ASCII'].includes(map.encoding) || !names.some((name) => /\P{ASCII}/u.test(name));
  return isKnown ? bucketsOf(names) : new ClusterCalls(server()).buckets(names);
}

/** A call on its way. Its places are the indexes of its partitions; one without partitions has the place 0. */
interface Journey {
  sending: Sending;
  buckets: number[];
  ids: string[];
  /** The nodes that could not be reached. */
  missed: Set<Member>;
}

/** Sends messages straight to their nodes, and all other calls to the proxy. */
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
    await this.map.load();
    const missed = new Set<Member>();
    const buckets = await locate(sending, this.map, () => (this.anyMember(missed) ?? this.map.proxy).execute);
    const journey: Journey = { sending, buckets, ids: [], missed };
    try {
      return await this.deliver(journey);
    } catch (error) {
      // That code promises that nothing was sent.
      if (codeOf(error) !== '08001' || journey.ids.length === 0) throw error;
      throw new QueenError(`${messageOf(error)}; other nodes have committed their messages`, '08006', error);
    }
  }

  private async deliver(journey: Journey): Promise<string[]> {
    const { buckets, missed } = journey;
    const deadline = performance.now() + this.map.timing.move;
    let places = buckets.length ? [...buckets.keys()] : [0];
    for (let round = 0; ; round++) {
      const parts = [...this.split(journey, places)];
      const calls = parts.map(([member, part]) => this.prepare(journey, member, part));
      // A part that is still under way when the caller learns of a failure could be overtaken by the next call.
      const results = await Promise.allSettled(calls.map((call) => call()));
      const broken = results.find((result) => result.status === 'rejected' && codeOf(result.reason) === '08006');
      if (broken?.status === 'rejected') throw broken.reason;
      places = parts.flatMap(([member, part], i) => {
        const result = results[i];
        if (result?.status !== 'rejected') return [];
        const error = result.reason as Error;
        if (error instanceof Unsent && member && !missed.has(member)) missed.add(member);
        else if (codeOf(error) !== 'QN005' || performance.now() > deadline) throw error;
        return part;
      });
      if (places.length === 0) return journey.ids;
      if (round > 0) await sleep(Math.min(5 * 2 ** round, LONGEST_PAUSE));
      await this.map.refresh();
    }
  }

  private anyMember(missed: Set<Member>): Member | undefined {
    const usable = this.map.members.filter((member) => member.isUp && member.hasBuckets);
    const untried = usable.filter((member) => !missed.has(member));
    return untried[this.turn++ % untried.length] ?? usable[0];
  }

  /** Fails before anything is sent if a node that is needed is known to be away. */
  private split({ buckets, missed }: Journey, places: number[]): Map<Member | undefined, number[]> {
    const { owners, members } = this.map;
    const parts = new Map<Member | undefined, number[]>();
    for (const place of places) {
      const bucket = buckets[place];
      const member = bucket === undefined ? this.anyMember(missed) : owners[bucket];
      // The map does not say which buckets a node has that the proxy cannot use.
      const needed = member ?? members.find(({ isUp, epoch }) => (bucket === undefined ? !isUp : epoch === null));
      if (needed?.isUp === false) throw new QueenError(needed.absence, '08001');
      const part = parts.get(member);
      if (part) part.push(place);
      else parts.set(member, [place]);
    }
    return parts;
  }

  /** Returns the call for one node. What cannot be sent throws here, before any node has committed its part. */
  private prepare(journey: Journey, member: Member | undefined, part: number[]): () => Promise<void> {
    if (!member) {
      return () => Promise.reject(new QueenError('no node has the bucket; see queen_cluster.list_problems()', 'QN005'));
    }
    const { sending: { queue, statement }, buckets } = journey;
    const only = part.length < buckets.length ? part : undefined;
    const direct = statement(QUEEN, routed(queue, member.number, member.epoch), only);
    return async () => {
      const ids = await this.ids(direct, member.execute).catch(async (error: unknown) => {
        if (codeOf(error) === 'QN006') return this.ids(statement(this.schema, queue, only));
        // Another of its hosts may have taken over.
        if (error instanceof Unsent && member.isUp) await member.probe();
        throw error;
      });
      if (only) only.forEach((place, i) => { journey.ids[place] = ids[i] as string; });
      else journey.ids = ids;
    };
  }
}
