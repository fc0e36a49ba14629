import './bundle';

export { Cluster } from './cluster/cluster';
export type { Duration } from './duration';
export { Interruption, QueenError, StepTimeout } from './errors';
export type * from './flow-types';
export { ExactNumber } from './json';
export { Queen } from './queen';
export { Cancelled, Postpone, Retry, Waiting } from './signals';
export type { Adapter, Database } from './sql/drivers';
export type * from './types';
export type { Job, Message } from './worker/delivery';
export type * from './worker/options';
export { Worker } from './worker/worker';
