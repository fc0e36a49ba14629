/** The steps and waits that this run has called, and those that it must call because earlier runs did. */
import { DeadEnd } from '../errors';
import type { Position } from '../sql/consumer';

const keyOf = ({ step, round }: Position) => `${round} ${step}`;
export const labelOf = ({ step, round }: Position) => (round > 1 ? `${step}#${round}` : step);

export class Way {
  length = 0;
  /** Each has the number of those that were called before it. */
  private readonly called = new Map<string, number>();
  private readonly owed = new Map<string, { failed: string; next: Position }>();

  constructor(private readonly onPaid: () => void) {}

  note(position: Position): void {
    const key = keyOf(position);
    if (!this.called.has(key)) this.called.set(key, this.length++);
    if (this.owed.delete(key) && this.owed.size === 0) this.onPaid();
  }

  /** Had this run called it when the way had that length? */
  has(position: Position, length = this.length): boolean {
    return (this.called.get(keyOf(position)) ?? Infinity) < length;
  }

  /** The failure of this step is replayed, after which earlier runs went on to `then`. */
  expect(failed: string, then: readonly Position[] = []): void {
    for (const next of then) if (!this.has(next)) this.owed.set(keyOf(next), { failed, next });
  }

  /** The error for a run that goes on to `instead`, or to its end, while it still owes a call. */
  divergence(instead?: Position): Error | undefined {
    const [first] = this.owed.values();
    return first && new DeadEnd(`after the failure of step "${first.failed}", an earlier run went on to `
      + `"${labelOf(first.next)}", but this one to ${instead ? `"${labelOf(instead)}"` : 'its end'}\n`
      + 'Branch only on what a saved error keeps, put conditions that steps change inside steps, and guard new or '
      + 'removed steps with hadPassed. Then retry the job.');
  }
}
