import type { JobInfo } from '../types';
import { Calls } from './calls';
import { JOB, toJobInfo } from './job';
import { cast, named, sql } from './statement';

const WAITS_FOR_TIME = sql`(state <> 'waiting'
  OR wait_reason IN ('sleep', 'signal', 'cancelling') AND wait_until IS NOT NULL)`;

/** The statements that need the admin right. Only the helpers for tests use them. */
export class AdminCalls extends Calls {
  protected readonly right = 'admin';

  /** The jobs that wait, which is none if the queue does not exist. An error would abort the transaction. */
  async waitingJobs(queue: string, containing: string | undefined, onlyForTime = false): Promise<JobInfo[]> {
    const exists = await this.value(sql`SELECT kind AS value FROM queen.describe_queues(${queue})`)
      || await this.value(sql`SELECT 'timers' AS value FROM queen.list_timers(${queue}, max_rows => 1)`);
    if (!exists) return [];
    const jobs = await this.values(sql`
      SELECT ${JOB} AS value FROM queen.list_jobs(${queue}, 'scheduled, ready, retrying, waiting'${
        named({ containing: cast(containing, 'jsonb') })}) job
      WHERE message_id IS NOT NULL AND ${onlyForTime ? WAITS_FOR_TIME : sql`true`}`);
    return jobs.map(toJobInfo);
  }

  /** A later round has a name such as "approval#2". */
  async openWaits(queue: string): Promise<{ id: string; label: string }[]> {
    const waits = [];
    for (const { id, state } of await this.waitingJobs(queue, undefined)) {
      const steps = state !== 'waiting' ? [] : await this.values(sql`
        SELECT step AS value FROM queen.list_steps(${queue}, ${id}::uuid, '{"only": "steps"}')
        WHERE state = 'waiting'`);
      waits.push(...steps.map((label) => ({ id, label })));
    }
    return waits;
  }

  async runJob(queue: string, id: string): Promise<void> {
    await this.rows(sql`SELECT queen.run_job(${queue}, ${id}::uuid)`);
  }
}
