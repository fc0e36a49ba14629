/** Notices a job that enqueues its successor under its own dedup key, and so gets only its own id back. */

export interface Running {
  readonly since: number;
  /** The ids that an enqueue has returned meanwhile. */
  duplicates?: Set<string>;
}

/** The jobs whose handlers run in this process, by id. */
export const runningJobs = new Map<string, Running>();

export async function noteDuplicates(call: Promise<string[]>): Promise<string[]> {
  const sentAt = performance.now();
  const ids = await call;
  for (const id of runningJobs.size ? ids : []) {
    const running = runningJobs.get(id);
    // A new job may start before its enqueue has returned.
    if (running && running.since <= sentAt) (running.duplicates ??= new Set()).add(id);
  }
  return ids;
}
