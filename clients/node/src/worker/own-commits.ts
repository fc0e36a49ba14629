import type { Receipt } from '../sql/consumer';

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
  acked?: number;
  private steps?: SavedStep[];

  /** Version 1.3 gives no `server_run`, and cannot check. */
  constructor(private readonly taken: { id?: string; lease: string; server_run?: string }) {}

  get json(): string | undefined {
    const { completed, acked, steps, taken: { server_run } } = this;
    if (server_run === undefined || (completed ?? acked ?? steps) === undefined) return undefined;
    return JSON.stringify({ server_run, completed, acked, steps });
  }

  /** For a call that builds on these commits. If one is lost, the call finds the lease lost. */
  get receipt(): Receipt {
    const { id, lease } = this.taken;
    return { id, lease, committed: (this.acked ?? this.steps) === undefined ? undefined : this.json };
  }

  note(step: SavedStep, vouchedFor: SavedStep[] = []): void {
    this.steps = [...(this.steps ?? []).filter((other) => !vouchedFor.includes(other)), step];
  }

  /** A step that is saved with this receipt vouches for the earlier ones, which keeps the list short. */
  async saving<T>(step: SavedStep, save: (receipt: Receipt) => Promise<T>): Promise<T> {
    const earlier = this.steps;
    const result = await save(this.receipt);
    this.note(step, earlier);
    return result;
  }
}
