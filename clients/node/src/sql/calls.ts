import { translate } from '../errors';
import { firstColumn, type Execute } from './database';
import { sql, type Sql } from './statement';

/** A proxy has queen's functions in the schema of queen_cluster. */
export type Extension = 'queen' | 'queen_cluster';

export const QUEEN = sql`queen`;

/** Every statement of the library passes through here. */
export abstract class Calls {
  protected abstract readonly right: 'producer' | 'consumer' | 'admin';
  protected readonly schema: Sql;

  constructor(private readonly execute: Execute, readonly extension: Extension = 'queen') {
    this.schema = extension === 'queen' ? QUEEN : sql`queen_cluster`;
  }

  /** On the application's connections, a statement must have a single column. */
  protected async rows<Row>(statement: Sql, execute = this.execute, right = this.right): Promise<Row[]> {
    try {
      return await execute(statement) as Row[];
    } catch (error) {
      throw translate(error, right, this.extension);
    }
  }

  /** The value of each row. */
  protected async values(statement: Sql, execute?: Execute): Promise<string[]> {
    return (await this.rows(statement, execute)).map(firstColumn);
  }

  /** The value of the first row, or an empty string. */
  protected async value(statement: Sql): Promise<string> {
    return (await this.values(statement))[0] ?? '';
  }
}
