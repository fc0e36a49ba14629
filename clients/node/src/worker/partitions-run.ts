import { isEnvelope } from '../codec';
import { Postpone } from '../signals';
import { Abort } from './abort';
import { Message } from './delivery';
import type { LeaseHold } from './hold';
import type { Verdict } from './protocol';
import { asInput, Run, type Input } from './run';
import { COMPLETE, REQUEUE, verdictBeforeStart, verdictOf, type Ending } from './verdicts';

/** Other workers may finish those partitions, so this one would never forget them. */
const MAX_SUSPECTS = 10_000;

interface Entry {
  readonly hold: LeaseHold;
  readonly index: number;
}

const holdsOf = (entries: Entry[]) => [...new Set(entries.map(({ hold }) => hold))];

/**
 * Passes the leases of several partitions to a batch handler, with one call for each start. A batch that fails is
 * halved until the message is found that fails by itself, and only that one uses an attempt.
 */
export class PartitionsRun extends Run<LeaseHold> {
  /** The calls that are still to be made. A partition's messages are consecutive. */
  private batches?: Entry[][];
  private called: LeaseHold[] = [];
  private hasSplit = false;
  private readonly settled = new Set<LeaseHold>();

  protected override get inHand(): LeaseHold[] {
    return this.called;
  }

  async start(): Promise<void> {
    const batches = this.batches ??= this.firstBatches();
    this.abort = new Abort();
    for (const hold of this.holds) {
      if (hold.isLost) this.settled.add(hold);
      else hold.abort = new Abort();
    }
    let batch: Entry[] = [];
    while (batch.length === 0 && batches.length) batch = batches.shift()?.filter(this.isOpen) ?? [];
    if (batch.length) batches.unshift(...await this.attempt(batch));
  }

  override takeSettled(): LeaseHold[] | undefined {
    const all = this.holds;
    if (all.every((hold) => this.settled.has(hold))) return undefined;
    this.holds = all.filter((hold) => !this.settled.has(hold));
    return all.filter((hold) => this.settled.has(hold));
  }

  private readonly isOpen = ({ hold }: Entry): boolean => !this.settled.has(hold);

  private firstBatches(): Entry[][] {
    const { batchSize = 1, suspects } = this.source;
    const batches: Entry[][] = [];
    const others: Entry[] = [];
    for (const hold of this.holds) {
      const { partition, offset } = hold.taken;
      const lastSuspect = suspects.get(partition) ?? -1;
      suspects.delete(partition);
      for (let index = 0; index < hold.length; index++) {
        if (offset + index <= lastSuspect) batches.push([{ hold, index }]);
        else others.push({ hold, index });
      }
    }
    while (others.length) batches.push(others.splice(0, batchSize));
    return batches;
  }

  /** Returns the batches that take its place. */
  private async attempt(batch: Entry[]): Promise<Entry[][]> {
    this.called = holdsOf(batch);
    for (const { hold, index } of batch) hold.refresh(index);
    const stored = batch.map(({ hold, index }) => hold.message(index));
    const inputs = stored.some(isEnvelope) ? await this.decode(stored) : stored.map(asInput);
    if (this.abort.reason) return this.fail(batch, ({ abort }) => verdictBeforeStart(abort.reason));

    const messages = this.messagesOf(batch, inputs);
    if (messages.size === 0) return [];
    const given = [...messages.keys()];
    this.called = holdsOf(given);
    const ending = await this.call([...messages.values()]);
    for (const message of messages.values()) message.close();
    const next = this.conclude(messages, ending);
    this.releaseAcknowledged(given);
    return [...next, batch.filter((entry) => !messages.has(entry))];
  }

  /** A message that does not parse gets its verdict when those before it in its partition are completed. */
  private messagesOf(batch: Entry[], inputs: Input[]): Map<Entry, Message> {
    const messages = new Map<Entry, Message>();
    let blocked: LeaseHold | undefined;
    batch.forEach((entry, i) => {
      const { hold, index } = entry;
      if (hold.abort.reason) this.settleWith(hold, REQUEUE);
      if (hold === blocked || !this.isOpen(entry)) return;
      const input = this.parse(inputs[i] as Input);
      if ('message' in input) messages.set(entry, new Message(hold, index, input.message));
      else if (index === hold.done) this.settleWith(hold, input.verdict);
      else blocked = hold;
    });
    return messages;
  }

  private conclude(messages: Map<Entry, Message>, ending: Ending): Entry[][] {
    const batch = [...messages.keys()];
    const chosen = [...messages.values()].map(({ verdict }) => verdict);
    const verdictOn = ({ abort }: LeaseHold) => verdictOf(ending, abort.reason);
    if (this.abort.reason) return this.fail(batch, verdictOn);
    for (const hold of this.called) if (hold.abort.reason) this.settleWith(hold, verdictOn(hold));
    if ('error' in ending && !(batch.length === 1 && chosen[0])) {
      return this.fail(batch, verdictOn, ending.error instanceof Postpone);
    }
    // The handler may have returned right after its last verdict.
    const reached = chosen.map(Boolean).lastIndexOf(true) + 1 || batch.length;
    batch.slice(0, reached).forEach((entry, i) => {
      const { hold } = entry;
      if (!this.isOpen(entry)) return;
      if (chosen[i] !== undefined || ++hold.done === hold.length) this.settleWith(hold, chosen[i] ?? COMPLETE);
    });
    return [batch.slice(reached)];
  }

  private fail(batch: Entry[], verdictOn: (hold: LeaseHold) => Verdict, isForAll = false): Entry[][] {
    const { reason } = this.abort;
    if (batch.length > 1 && !isForAll && (!reason || reason.kind === 'timeout')) {
      this.warnOfSplit(batch.length, verdictOn);
      const half = Math.ceil(batch.length / 2);
      return [batch.slice(0, half), batch.slice(half)];
    }
    for (const hold of holdsOf(batch)) this.settleWith(hold, verdictOn(hold));
    return [];
  }

  /** If the halves succeed, nothing else tells of the error. */
  private warnOfSplit(size: number, verdictOn: (hold: LeaseHold) => Verdict): void {
    if (this.hasSplit) return;
    this.hasSplit = true;
    const { error = '' } = verdictOn(this.called[0] as LeaseHold);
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
    const doubtful = batch.filter((entry) => this.isOpen(entry) && entry.hold.acknowledged > entry.hold.done);
    for (const { hold, index } of doubtful) {
      suspects.set(hold.taken.partition, hold.taken.offset + index);
      this.settleWith(hold, REQUEUE);
    }
  }

  private settleWith(hold: LeaseHold, verdict: Verdict): void {
    hold.verdict = verdict;
    this.settled.add(hold);
  }
}
