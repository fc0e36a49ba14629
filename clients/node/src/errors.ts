import { inspect } from 'node:util';

/** A call to the database has failed. `cause` is the driver's own error. */
export class QueenError extends Error {
  override name = 'QueenError';

  constructor(
    message: string,
    /** The SQLSTATE, or a code of the system such as `ECONNREFUSED`. */
    readonly code?: string,
    cause?: unknown,
  ) {
    super(message, cause === undefined ? undefined : { cause });
  }
}

const INTERRUPTIONS = {
  cancelled: 'the job was cancelled',
  lost: 'the lease was lost',
  timeout: 'the handler took longer than its timeout',
  stop: 'the worker is stopping',
};

/** The `reason` of a handler's AbortSignal. */
export class Interruption extends Error {
  override name = 'Interruption';

  constructor(readonly kind: 'cancelled' | 'lost' | 'timeout' | 'stop') {
    super(INTERRUPTIONS[kind]);
  }
}

/** A step's work has outlasted its `timeLimit`. It is the `reason` of that work's signal, and then the step's error. */
export class StepTimeout extends Interruption {
  override name = 'StepTimeout';
  readonly step: string;

  /** @internal */
  constructor(step: string) {
    super('timeout');
    this.step = step;
    this.message = `step "${step}" took longer than its time limit`;
  }
}

/** @internal Code that cannot be made safe is refused once, as a dead letter. */
export class Misplaced extends TypeError {}

/** @internal Each retry would end in the same way, so the job becomes a dead letter. */
export class DeadEnd extends Error {}

export function notInstalled(database?: string, extension = 'queen'): string {
  const where = database === undefined ? 'this database' : `database "${database}"`;
  return `the extension ${extension} is not installed in ${where}; run CREATE EXTENSION ${extension}`;
}

/** @internal */
export const isOlder = (version: string) => Number.parseInt(version) < 2;

const updateOf = (extension: string) => `this library needs 2.0; run ALTER EXTENSION ${extension} UPDATE`;

/** @internal A worker waits for the update, unless it runs a burst. */
export class Outdated extends QueenError {
  constructor(version: string, extension = 'queen') {
    super(`extension "${extension}" has version ${version}, but ${updateOf(extension)}`, '55000');
  }
}

/** @internal */
export function transactionEnded(cause?: unknown): QueenError {
  return new QueenError('no transaction is open: none has begun, or it has ended before this call', '25P01', cause);
}

/** @internal */
export const ignore = () => undefined;

interface DriverError {
  code?: string;
  message?: string;
  hint?: string;
  syscall?: string;
  meta?: { code?: string; message?: string; driverAdapterError?: { cause?: Record<string, string | undefined> } };
}

/** @internal Turns a driver's error into one that says what to do. */
export function translate(error: unknown, right: 'producer' | 'consumer' | 'admin', extension = 'queen'): QueenError {
  if (error instanceof QueenError) return error;
  const driver = Object(error) as DriverError;
  const prisma = driver.meta?.driverAdapterError?.cause;
  const code = prisma?.originalCode ?? driver.meta?.code ?? driver.code;
  // Node's error for a host with several addresses has no message.
  const message = (prisma?.originalMessage ?? driver.meta?.message ?? driver.message) || (code ?? String(error));
  const hint = prisma?.hint ?? driver.hint;
  // These are the refusals of postgres.js and of Kysely.
  if (code === 'UNSAFE_TRANSACTION' || (!code && message.startsWith('Transaction is '))) return transactionEnded(error);

  switch (code) {
    case 'ERR_INVALID_URL': // The cause would show the URL, with its password.
      return new QueenError('the connection string is not a valid URL', code);
    case '3F000':
      return new QueenError(notInstalled(undefined, extension), code, error);
    case '42883': // It may also come from the application's own trigger.
      if (!message.includes(`${extension}.`)) return new QueenError(message, code, error);
      return new QueenError(`${message}; ${updateOf(extension)}`, code, error);
    case '42501': {
      const needed = message.includes('to declare options') ? ['producer', 'consumer'] : [right];
      const grants = needed.map((name) => `${extension}.grant_${name}('ROLE')`).join(', ');
      return new QueenError(`${message}; grant the right with SELECT ${grants}`, code, error);
    }
    case '25000':
      return new QueenError(
        `${message}; behind a pooler, run ALTER ROLE … SET default_transaction_isolation = 'read committed'`,
        code, error);
    default:
      if (driver.syscall === 'connect' || driver.syscall === 'getaddrinfo' || code === 'ECONNREFUSED') {
        return new QueenError(`cannot connect to the database: ${message}`, code, error);
      }
      return new QueenError(hint ? `${message}. ${hint}` : message, code, error);
  }
}

/** @internal */
export function codeOf(error: unknown): string {
  return (error instanceof QueenError && error.code) || '';
}

/** @internal */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

const MAX_ERROR_LENGTH = 16_000;
const MAX_MESSAGE_LENGTH = 4000;

/** @internal Whatever a handler has thrown, as a text that PostgreSQL can store: class and message, then the stack. */
export function describe(thrown: unknown): string {
  let text;
  try {
    text = typeof thrown === 'string' ? thrown : withCauses(thrown, 5);
  } catch {
    text = 'an error that cannot be printed';
  }
  return text.slice(0, MAX_ERROR_LENGTH).replaceAll('\0', '\\u0000').replace(/\p{Surrogate}/gu, '\ufffd');
}

// util.inspect would add an error's properties, and those of an HTTP client's errors include credentials.
function withCauses(thrown: unknown, depth: number): string {
  const { name, message, stack, cause, errors } = Object(thrown) as Partial<AggregateError>;
  if (typeof message !== 'string') return inspect(thrown, { depth: 0 });
  const className = name === undefined || name === 'Error' ? (thrown as object).constructor.name : name;
  const frames = /\n\s+at [^]*/.exec(stack?.replace(message, '') ?? '')?.[0] ?? '';
  // A connection that is refused at several addresses is an AggregateError without a message.
  const parts: unknown[] = name === 'AggregateError' && Array.isArray(errors) ? errors.slice(0, 3) : [];
  const causes = depth === 0 ? [] : [...parts, ...cause === undefined ? [] : [cause]];
  // A message that quotes a whole response must leave room for the stack and the causes.
  const text = message.length > MAX_MESSAGE_LENGTH ? `${message.slice(0, MAX_MESSAGE_LENGTH)}...` : message;
  return [`${className}: ${text}${frames}`, ...causes.map((one) => withCauses(one, depth - 1))].join('\nCaused by: ');
}

/** @internal Escapes every character that matches. */
export function escapeCharacters(text: string, pattern: RegExp): string {
  return text.replace(pattern, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`);
}
