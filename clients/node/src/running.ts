/** What clients know of the workers in their process, so that they can warn of a handler's slips. */

export interface Running {
  readonly jobs: readonly { id: string }[];
  /** Those of their ids that an enqueue has returned meanwhile. */
  duplicates?: Set<string>;
}

/** The calls of handlers that are under way in this process. */
export const runningCalls = new Set<Running>();

/** The workers that run with a codec. */
export const encodingWorkers = new Set<object>();

/** A job that enqueues its successor under its own dedup key gets only its own id back. */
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
