import type { StepInfo } from '../flow-types';
import { typeField } from '../job-type';
import { parse } from '../json';
import { progressIn } from '../progress';
import type { JobInfo, MessageHeaders } from '../types';
import { sql } from './statement';

/** A row of type queen.job, named `job`, as JSON. Its times are then in ISO 8601, whatever the session's DateStyle. */
export const JOB = sql`json_build_object('id', job.message_id, 'queue', job.queue, 'state', job.state,
  'message', job.message, 'payload', encode(job.payload, 'base64'), 'headers', job.headers, 'priority', job.priority,
  'key', job.key, 'attempts', job.attempts, 'maxAttempts', job.max_attempts, 'waitReason', job.wait_reason,
  'waitDetail', job.wait_detail, 'lastError', job.last_error, 'result', job.result, 'createdAt', job.created_at,
  'runAt', job.run_at, 'startedAt', job.started_at, 'finishedAt', job.finished_at, 'expiresAt', job.expires_at)::text`;

const TIMES = ['createdAt', 'runAt', 'startedAt', 'finishedAt', 'expiresAt'] as const;

export function toJobInfo(text: string): JobInfo {
  const { payload, headers, ...job } =
    parse(text) as Omit<JobInfo, 'headers'> & { payload: string | null; headers: MessageHeaders | null };
  if (payload !== null) job.message = Buffer.from(payload, 'base64');
  for (const name of TIMES) job[name] &&= new Date(job[name]);
  return { ...job, ...typeField(headers), headers: headers ?? {}, progress: progressIn(headers) };
}

/** The same for a row of queen.list_steps. */
export const STEP = sql`json_build_object('step', step, 'kind', kind, 'state', state, 'result', result, 'total', total,
  'ended', ended, 'completed', completed, 'name', name, 'queue', queue, 'id', message_id, 'createdAt', created_at,
  'finishedAt', finished_at, 'waitUntil', wait_until, 'resumeAfter', resume_after)::text`;

export function toStepInfo(text: string): StepInfo {
  const step = parse(text) as StepInfo;
  for (const name of ['createdAt', 'finishedAt', 'waitUntil'] as const) step[name] &&= new Date(step[name]);
  return step;
}
