import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { basename, dirname, join, relative, resolve, sep } from 'node:path';

function packageIn(folder: string): string | undefined {
  try {
    return (JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')) as { name?: string }).name;
  } catch {
    return undefined;
  }
}

/** Node may have been given a folder, a link, or a name without its extension. */
function mainFile(): string {
  const given = resolve(process.argv[1] ?? '/node');
  try {
    return createRequire(given).resolve(given);
  } catch {
    return given;
  }
}

/** The program's package and its main file in that, such as `shop/dist/worker`, wherever it is installed. */
export function defaultApplication(): string {
  const file = mainFile().replace(/\.[cm]?[jt]s$/, '');
  for (let folder = dirname(file); ; folder = dirname(folder)) {
    const name = packageIn(folder);
    if (name) return [name, ...relative(folder, file).split(sep)].join('/');
    if (folder === dirname(folder)) return basename(file);
  }
}
