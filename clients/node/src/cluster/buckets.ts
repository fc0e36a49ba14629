import { QueenError } from '../errors';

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
