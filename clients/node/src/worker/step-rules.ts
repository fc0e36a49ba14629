/** The options for steps, which the option `defaults` chooses. */
import { inspect } from 'node:util';
import type { DefaultsVersion } from '../defaults';
import type { StepRules } from '../flow-types';

/** The value of 1.3, and that of 1.4. */
const VALUES = {
  strictSteps: [false, true],
  saveFailures: [false, true],
  resetAttempts: [false, true],
  stopBetweenSteps: [false, true],
  wakeOn: ['step', 'any'],
  onChildFailure: ['run', 'wait'],
  plainSignal: [null, true],
} satisfies { [Name in keyof StepRules]-?: StepRules[Name][] };

export const STEP_RULES = Object.keys(VALUES) as (keyof StepRules)[];

/** What nobody has chosen stays undefined. It then acts as in 1.3, but its trap gets a warning. */
export function stepRules(given: StepRules, defaults: DefaultsVersion, inherited: StepRules = {}): StepRules {
  return Object.fromEntries(STEP_RULES.map((name) => {
    const known: unknown[] = VALUES[name];
    const value = [given[name], inherited[name], defaults === '1.4' ? known[1] : undefined]
      .find((one) => one !== undefined);
    if (value === undefined || known.includes(value)) return [name, value];
    throw new TypeError(`${name} must be ${known.map((one) => inspect(one)).join(' or ')}`);
  }));
}
