import { QueenError } from '../errors';
import { ClusterCalls } from '../sql/cluster';
import type { Execute } from '../sql/database';
import { DEFAULT_PARTITION, type Sending } from '../sql/producer';

const BUCKETS = 1024;

interface Hasher {
  init(): Hasher;
  update(text: string): Hasher;
  digest(): string;
}

let loaded: Promise<Hasher> | undefined;

function load(): Promise<Hasher> {
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- the package is optional
    return (require('hash-wasm') as { createXXHash128(): Promise<Hasher> }).createXXHash128();
  } catch (error) {
    throw new QueenError('sending to a cluster needs the package hash-wasm; install it', 'MODULE_NOT_FOUND', error);
  }
}

/** What queen.bucket returns for these names in a database in UTF-8. */
export async function bucketsOf(names: string[]): Promise<number[]> {
  const hasher = await (loaded ??= load());
  return names.map((name) => parseInt(hasher.init().update(name).digest().slice(0, 4), 16) % BUCKETS);
}

/** The bucket of each of the partitions. JavaScript knows few encodings, so in the others the server is asked. */
export async function locate({ queue, partitions }: Sending, encoding: string, server: Execute): Promise<number[]> {
  const names = partitions.map((name) => String(name === DEFAULT_PARTITION ? queue as unknown : name));
  const isKnown = ['UTF8', 'SQL_ASCII'].includes(encoding) || !names.some((name) => /\P{ASCII}/u.test(name));
  return isKnown ? bucketsOf(names) : new ClusterCalls(server).buckets(names);
}
