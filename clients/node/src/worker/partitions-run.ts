import { isEnvelope } from '../codec';
import { Postpone } from '../signals';
import { Abort } from './abort';
import { Message } from './delivery';
import type { PartitionLease } from './lease';
import type { Verdict } from './protocol';
import { asInput, Run, type Input } from './run';
import { COMPLETE, REQUEUE, verdictBeforeStart, verdictOf, type Ending } from './verdicts';

/** Other workers may finish those partitions, so this one would never forget them. */
const MAX_SUSPECTS = 10_000;

interface Entry {
  readonly lease: PartitionLease;
  readonly index: number;
}

const leasesOf = (entries: Entry[]) => [...new Set(entries.map(({ lease }) => lease))];

/**
 * Passes the leases of several partitions to a batch handler, with one call for each start. A batch that fails is
 * halved until the message is found that fails by itself, and only that one uses an attempt.
 */
export class PartitionsRun extends Run<PartitionLease> {
  /** The calls that are still to be made. A partition's messages are consecutive. */
  private batches?: Entry[][];
  private called: PartitionLease[] = [];
  private hasSplit = false;
  private readonly settled = new Set<PartitionLease>();

  protected override get inHand(): PartitionLease[] {
    return this.called;
  }

  async start(): Promise<void> {
    const batches = this.batches ??= this.firstBatches();
    this.abort = new Abort();
    for (const lease of this.leases) {
      if (lease.isLost) this.settled.add(lease);
      else lease.abort = new Abort();
    }
    let batch: Entry[] = [];
    while (batch.length === 0 && batches.length) batch = batches.shift()?.filter(this.isOpen) ?? [];
    if (batch.length) batches.unshift(...await this.attempt(batch));
  }

  override takeSettled(): PartitionLease[] | undefined {
    const all = this.leases;
    if (all.every((lease) => this.settled.has(lease))) return undefined;
    this.leases = all.filter((lease) => !this.settled.has(lease));
    return all.filter((lease) => this.settled.has(lease));
  }

  private readonly isOpen = ({ lease }: Entry): boolean => !this.settled.has(lease);

  private firstBatches(): Entry[][] {
    const { batchSize = 1, suspects } = this.source;
    const batches: Entry[][] = [];
    const others: Entry[] = [];
    for (const lease of this.leases) {
      const { partition, offset } = lease.taken;
      const lastSuspect = suspects.get(partition) ?? -1;
      suspects.delete(partition);
      for (let index = 0; index < lease.length; index++) {
        if (offset + index <= lastSuspect) batches.push([{ lease, index }]);
        else others.push({ lease, index });
      }
    }
    while (others.length) batches.push(others.splice(0, batchSize));
    return batches;
  }

  /** Returns the batches that take its place. */
  private async attempt(batch: Entry[]): Promise<Entry[][]> {
    this.called = leasesOf(batch);
    for (const { lease, index } of batch) lease.refresh(index);
    const stored = batch.map(({ lease, index }) => lease.message(index));
    const inputs = stored.some(isEnvelope) ? await this.decode(stored) : stored.map(asInput);
    if (this.abort.reason) return this.fail(batch, ({ abort }) => verdictBeforeStart(abort.reason));

    const messages = this.messagesOf(batch, inputs);
    if (messages.size === 0) return [];
    const given = [...messages.keys()];
    this.called = leasesOf(given);
    const ending = await this.call([...messages.values()]);
    for (const message of messages.values()) message.close();
    const next = this.conclude(messages, ending);
    this.releaseAcknowledged(given);
    return [...next, batch.filter((entry) => !messages.has(entry))];
  }

  /** A message that does not parse gets its verdict when those before it in its partition are completed. */
  private messagesOf(batch: Entry[], inputs: Input[]): Map<Entry, Message> {
    const messages = new Map<Entry, Message>();
    let blocked: PartitionLease | undefined;
    batch.forEach((entry, i) => {
      const { lease, index } = entry;
      if (lease.abort.reason) this.settleWith(lease, REQUEUE);
      if (lease === blocked || !this.isOpen(entry)) return;
      const input = this.parse(inputs[i] as Input);
      if ('message' in input) messages.set(entry, new Message(lease, index, input.message));
      else if (index === lease.done) this.settleWith(lease, input.verdict);
      else blocked = lease;
    });
    return messages;
  }

  private conclude(messages: Map<Entry, Message>, ending: Ending): Entry[][] {
    const batch = [...messages.keys()];
    const chosen = [...messages.values()].map(({ verdict }) => verdict);
    const verdictOn = ({ abort }: PartitionLease) => verdictOf(ending, abort.reason);
    if (this.abort.reason) return this.fail(batch, verdictOn);
    for (const lease of this.called) if (lease.abort.reason) this.settleWith(lease, verdictOn(lease));
    if ('error' in ending && !(batch.length === 1 && chosen[0])) {
      if (batch.length === 1) (batch[0] as Entry).lease.thrown = ending;
      return this.fail(batch, verdictOn, ending.error instanceof Postpone);
    }
    // The handler may have returned right after its last verdict.
    const reached = chosen.map(Boolean).lastIndexOf(true) + 1 || batch.length;
    batch.slice(0, reached).forEach((entry, i) => {
      const { lease } = entry;
      if (!this.isOpen(entry)) return;
      if (chosen[i] !== undefined || ++lease.done === lease.length) this.settleWith(lease, chosen[i] ?? COMPLETE);
    });
    return [batch.slice(reached)];
  }

  private fail(batch: Entry[], verdictOn: (lease: PartitionLease) => Verdict, isForAll = false): Entry[][] {
    const { reason } = this.abort;
    if (batch.length > 1 && !isForAll && (!reason || reason.kind === 'timeout')) {
      this.warnOfSplit(batch.length, verdictOn);
      const half = Math.ceil(batch.length / 2);
      return [batch.slice(0, half), batch.slice(half)];
    }
    for (const lease of leasesOf(batch)) this.settleWith(lease, verdictOn(lease));
    return [];
  }

  /** If the halves succeed, nothing else tells of the error. */
  private warnOfSplit(size: number, verdictOn: (lease: PartitionLease) => Verdict): void {
    if (this.hasSplit) return;
    this.hasSplit = true;
    const { error = '' } = verdictOn(this.called[0] as PartitionLease);
    const queue = JSON.stringify(this.source.queue);
    this.context.log.warn(`a batch of ${size} messages of queue ${queue} failed, and is tried in parts: ${error}`);
  }

  /**
   * Only the server knows whether the transaction of an ack has committed, so such messages are given back instead of
   * being repeated here. If they return, each gets a call of its own.
   */
  private releaseAcknowledged(batch: Entry[]): void {
    const { suspects } = this.source;
    if (suspects.size > MAX_SUSPECTS) suspects.clear();
    const doubtful = batch.filter((entry) => this.isOpen(entry) && entry.lease.acknowledged > entry.lease.done);
    for (const { lease, index } of doubtful) {
      suspects.set(lease.taken.partition, lease.taken.offset + index);
      this.settleWith(lease, REQUEUE);
    }
  }

  private settleWith(lease: PartitionLease, verdict: Verdict): void {
    lease.verdict = verdict;
    this.settled.add(lease);
  }
}
