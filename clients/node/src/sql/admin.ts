import { Calls } from './calls';
import { sql } from './statement';

/** The statements that need the admin right. Only the helpers for tests use them. */
export class AdminCalls extends Calls {
  protected readonly right = 'admin';

  async runJob(queue: string, id: string): Promise<void> {
    await this.rows(sql`SELECT queen.run_job(${queue}, ${id}::uuid)`);
  }
}
