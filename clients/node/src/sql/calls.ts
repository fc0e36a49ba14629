import { translate } from '../errors';
import type { Execute } from './database';
import type { Sql } from './statement';

/** Every statement of the library passes through here. */
export abstract class Calls {
  protected abstract readonly right: 'producer' | 'consumer' | 'admin';

  constructor(private readonly execute: Execute) {}

  /** Column names have no underscores, because Knex can be set up to rename those that do. */
  protected async rows<Row>(statement: Sql): Promise<Row[]> {
    const values: (string | Buffer | null)[] = [];
    const text = statement.compile(values);
    try {
      return await this.execute(text, values) as Row[];
    } catch (error) {
      throw translate(error, this.right);
    }
  }

  /** The column `value` of each row. */
  protected async values(statement: Sql): Promise<string[]> {
    return (await this.rows<{ value: string }>(statement)).map((row) => row.value);
  }

  /** The column `value` of the first row, or an empty string. */
  protected async value(statement: Sql): Promise<string> {
    return (await this.values(statement))[0] ?? '';
  }
}
