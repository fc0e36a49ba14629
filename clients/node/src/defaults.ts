/** The option `defaults`: a version of queen, whose safer values apply to the options that are left out. */
import { inspect } from 'node:util';
import { warnOnce } from './checks';

const VERSIONS = ['1.3', '1.4'] as const;

export type DefaultsVersion = typeof VERSIONS[number];

/** @internal Without a version, QUEEN_DEFAULTS decides. */
export function defaultsVersion(given: string | number | undefined): DefaultsVersion {
  const value = given ?? (process.env.QUEEN_DEFAULTS || '1.3');
  const version = VERSIONS.find((known) => known === String(value));
  if (version) return version;
  const source = value === given ? 'defaults' : 'QUEEN_DEFAULTS';
  throw new RangeError(`${source} must be '${VERSIONS.join("' or '")}', not ${inspect(value)}`);
}

/** @internal For a program that has chosen neither the option nor the version. */
export function warnOfTrap(option: string, what: string): void {
  warnOnce(`${what}; pass defaults: '1.4', or ${option}`);
}
