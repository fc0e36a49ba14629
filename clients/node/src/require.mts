// Many bundles have a banner that declares createRequire, so it gets another name here.
import { createRequire as createRequireForQueen } from 'node:module';

// esbuild falls back on the global. It has to stay, since node-postgres loads some modules only when it connects.
(globalThis as { require?: unknown }).require ??= createRequireForQueen(import.meta.url);
