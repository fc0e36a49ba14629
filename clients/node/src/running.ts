/** Notices a job that enqueues its successor under its own dedup key, and so gets only its own id back. */

export interface Running {
  readonly jobs: readonly { id: string }[];
  /** Those of their ids that an enqueue has returned meanwhile. */
  duplicates?: Set<string>;
}

/** The calls of handlers that are under way in this process. */
export const runningCalls = new Set<Running>();

export async function noteDuplicates(enqueue: Promise<string[]>): Promise<string[]> {
  // A new job may start before its enqueue has returned.
  const earlier = [...runningCalls];
  const ids = await enqueue;
  const returned = new Set(earlier.length ? ids : []);
  for (const call of earlier) {
    for (const { id } of call.jobs) if (returned.has(id)) (call.duplicates ??= new Set()).add(id);
  }
  return ids;
}
