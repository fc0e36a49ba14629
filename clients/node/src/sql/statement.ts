/** Builds statements. Every value becomes a parameter that is used once and in order, as some drivers require. */
import { textOf } from '../checks';
import type { ParameterStyle } from './drivers';

type Scalar = string | number | boolean | null | undefined;

export class Sql {
  private readonly values: readonly (Sql | string | null)[];

  constructor(readonly parts: readonly string[], values: readonly (Sql | Scalar)[]) {
    this.values = values.map((value) => (value instanceof Sql ? value : parameter(value)));
  }

  compile(style: ParameterStyle): { text: string; values: (string | null)[] } {
    const values: (string | null)[] = [];
    return { text: this.write(style, values), values };
  }

  private write(style: ParameterStyle, parameters: (string | null)[]): string {
    let text = this.parts[0] ?? '';
    for (let i = 0; i < this.values.length; i++) {
      const value = this.values[i] ?? null;
      const rest = this.parts[i + 1] ?? '';
      if (value instanceof Sql) text += value.write(style, parameters);
      else text += `$${parameters.push(value)}${style === 'typed' && rest.startsWith('::') ? '' : '::text'}`;
      text += rest;
    }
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
  if (texts.length === 1) return sql`ARRAY[${texts[0]}]`;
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
