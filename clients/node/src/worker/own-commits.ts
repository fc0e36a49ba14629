import { optionsJson, type Receipt } from '../sql/consumer';

interface SavedStep {
  step: string;
  failure?: number;
}

/**
 * What a handler has committed by itself, or tried to. A failover or crash can lose that and keep the lease, so the
 * server checks.
 */
export class OwnCommits {
  completed?: true;
  private acks?: number[];
  private acked?: number;
  private steps?: Set<SavedStep>;
  /** What each step has built on at its first try. */
  private before?: Map<string, SavedStep[]>;

  /** A test helper's delivery has no `server_run`, since it commits nothing. */
  constructor(private readonly taken: { id?: string; lease: string; server_run?: string }) {}

  get json(): string | undefined {
    return this.dump(this.steps, this.acked, this.completed);
  }

  /** For a call that builds on these commits. If one is lost, the call finds the lease lost. */
  get receipt(): Receipt {
    return this.checked(this.steps);
  }

  /** A step that is tried again builds on the same as at first. */
  receiptFor(name: string): Receipt {
    return this.checked(this.before?.get(name) ?? this.steps);
  }

  /** Notes an ack, and returns the receipt for it. One that is tried again does not build on its first try. */
  acking(offset: number): Receipt {
    const { acked = -1 } = this;
    const acks = this.acks ??= [];
    const earlier = acked < offset ? acked : acks.reduce((max, ack) => (ack < offset ? Math.max(max, ack) : max), -1);
    acks.push(offset);
    this.acked = Math.max(acked, offset);
    return this.checked(undefined, earlier < 0 ? undefined : earlier);
  }

  note(step: SavedStep, vouchedFor: SavedStep[] = []): void {
    const steps = this.steps ??= new Set();
    for (const other of vouchedFor) steps.delete(other);
    steps.add(step);
  }

  /** A step that is saved with this receipt vouches for the earlier ones, which keeps the list short. */
  async saving(step: SavedStep, save: (receipt: Receipt) => Promise<boolean>): Promise<boolean> {
    const earlier = this.before?.get(step.step) ?? [...this.steps ?? []];
    const isSaved = await save(this.checked(earlier));
    (this.before ??= new Map()).set(step.step, earlier);
    this.note(step, isSaved ? earlier : []);
    return isSaved;
  }

  /** The step's commit has failed, so it is not missed, and vouches for nothing. */
  forget(name: string): void {
    const steps = new Set([...this.before?.get(name) ?? [], ...this.steps ?? []]);
    this.steps = new Set([...steps].filter(({ step, failure }) => step !== name || failure !== undefined));
    this.before?.delete(name);
  }

  private checked(steps?: Iterable<SavedStep>, acked?: number): Receipt {
    return { id: this.taken.id, lease: this.taken.lease, committed: this.dump(steps, acked) };
  }

  private dump(saved?: Iterable<SavedStep>, acked?: number, completed?: true): string | undefined {
    const { server_run } = this.taken;
    const steps = saved && [...saved];
    if (server_run === undefined || !(completed || steps?.length || acked !== undefined)) return undefined;
    return optionsJson({ server_run, completed, acked, steps });
  }
}
