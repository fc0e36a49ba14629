import { MINUTE, SECOND } from '../duration';
import type { Execute } from '../sql/database';
import type { Connection, Patience } from './connection';

const SIZE = 4;

/** Adding a million children is one statement. */
const PATIENCE: Patience = { interval: 5 * SECOND, late: Infinity, isOver: (silence) => silence >= 5 * MINUTE };

/** The connections for the steps of jobs, which may wait for locks, and so must not share those of the heartbeats. */
export class StepPool {
  readonly connections: readonly Connection[];
  /** A stack, so that a connection is opened only when all open ones are busy. */
  private readonly idle: Connection[];
  private readonly waiting: ((connection: Connection) => void)[] = [];

  constructor(create: () => Connection) {
    this.connections = Array.from({ length: SIZE }, create);
    this.idle = [...this.connections];
  }

  readonly execute: Execute = async (statement) => {
    const connection = this.idle.pop() ?? await new Promise<Connection>((resolve) => this.waiting.push(resolve));
    try {
      return await connection.executor(PATIENCE)(statement);
    } finally {
      const next = this.waiting.shift();
      if (next) next(connection);
      else this.idle.push(connection);
    }
  };
}
