import { translate } from '../errors';
import type { Execute } from './database';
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

  /** Column names have no underscores, because Knex can be set up to rename those that do. */
  protected async rows<Row>(statement: Sql, execute = this.execute): Promise<Row[]> {
    const values: (string | null)[] = [];
    const text = statement.compile(values);
    try {
      return await execute(text, values) as Row[];
    } catch (error) {
      throw translate(error, this.right, this.extension);
    }
  }

  /** The column `value` of each row. */
  protected async values(statement: Sql, execute?: Execute): Promise<string[]> {
    return (await this.rows<{ value: string }>(statement, execute)).map((row) => row.value);
  }

  /** The column `value` of the first row, or an empty string. */
  protected async value(statement: Sql): Promise<string> {
    return (await this.values(statement))[0] ?? '';
  }
}
