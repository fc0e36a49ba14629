import { Pool, type PoolClient, type PoolConfig } from 'pg';
import { firstOf, hostsOf, refuseStandby } from './hosts';
import type { Execute } from './sql/database';
import { guard } from './sql/guard';
import { ownExecutor } from './sql/prepared';

function poolOf(config: PoolConfig): Pool {
  const pool = new Pool({ allowExitOnIdle: true, ...config });
  guard(pool);
  return pool;
}

/** The connections of a client that was given none. Of several hosts, it uses the one that is the primary. */
export class OwnPool {
  private pools: Pool[];
  private readonly executors = new WeakMap<PoolClient, Execute>();

  constructor(config: PoolConfig) {
    this.pools = hostsOf(config).map(poolOf);
  }

  readonly execute: Execute = async (statement) => {
    const client = await firstOf(this.pools, (pool) => this.connect(pool));
    try {
      const rows = await (this.executors.get(client) as Execute)(statement);
      client.release();
      return rows;
    } catch (error) {
      client.release(true);
      throw error;
    }
  };

  async end(): Promise<void> {
    await Promise.all(this.pools.map((pool) => pool.end()));
  }

  private async connect(pool: Pool): Promise<PoolClient> {
    const client = await pool.connect();
    if (!this.executors.has(client)) await this.greet(client);
    if (pool !== this.pools[0]) this.pools = [pool, ...this.pools.filter((other) => other !== pool)];
    return client;
  }

  private async greet(client: PoolClient): Promise<void> {
    try {
      if (this.pools.length > 1) await refuseStandby(client);
      this.executors.set(client, await ownExecutor(client));
    } catch (error) {
      client.release(true);
      throw error;
    }
  }
}
