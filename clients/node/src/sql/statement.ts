/**
 * Builds statements. Every value becomes a parameter of type text, and each is used once and in order, so that the
 * same statement runs on every driver.
 */
import { textOf } from '../checks';

type Scalar = string | number | boolean | null | undefined;

export class Sql {
  constructor(readonly parts: readonly string[], readonly values: readonly (Sql | Scalar)[]) {}

  /** Returns the statement's text, and appends its parameters. */
  compile(parameters: (string | null)[]): string {
    let text = this.parts[0] ?? '';
    this.values.forEach((value, i) => {
      if (value instanceof Sql) text += value.compile(parameters);
      else text += `$${parameters.push(parameter(value))}::text`;
      text += this.parts[i + 1] ?? '';
    });
    return text;
  }
}

function parameter(value: Scalar): string | null {
  if (value === undefined || value === null) return null;
  const text = textOf(value);
  if (text.includes('\0')) throw new TypeError('a name or key must not contain a NUL');
  return text;
}

export function sql(parts: TemplateStringsArray, ...values: (Sql | Scalar)[]): Sql {
  return new Sql(parts, values);
}

export function cast(value: Scalar, type: string): Sql | undefined {
  return value === undefined ? undefined : new Sql(['', `::${type}`], [value]);
}

function element(value: Scalar): string {
  return value === undefined || value === null ? 'NULL' : `"${textOf(value).replace(/["\\]/g, '\\$&')}"`;
}

export function array(values: readonly Scalar[], type = 'text'): Sql {
  return new Sql(['', `::${type}[]`], [`{${values.map(element).join(',')}}`]);
}

/** Like `array`, but faster. JSON has no control characters, so its own quoting is the same as that of an array. */
export function jsonTexts(texts: readonly (string | undefined)[]): Sql {
  return sql`${`{${JSON.stringify(texts).slice(1, -1)}}`}::text[]`;
}

/** An array of equal texts. The text is sent only once. */
export function repeated(text: string | undefined, count: number): Sql | undefined {
  if (text === undefined) return undefined;
  return count === 1 ? jsonTexts([text]) : sql`pg_catalog.array_fill(${text}, ${array([count], 'integer')})`;
}

/** The arguments that are defined, by name, each after a comma. */
export function named(values: Record<string, Sql | Scalar>): Sql {
  const given = Object.entries(values).filter(([, value]) => value !== undefined);
  return new Sql(given.map(([name]) => `, ${name} => `), given.map(([, value]) => value));
}

/** Undefined if none of the values is defined, so that `named` leaves the array out. */
export function ifAny<T>(values: readonly (T | undefined)[], make: (values: readonly (T | undefined)[]) => Sql) {
  return values.some((value) => value !== undefined) ? make(values) : undefined;
}
