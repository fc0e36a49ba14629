/** The option `transaction` of a handler. */
import { Misplaced } from '../errors';
import { atomically } from '../sql/transactions';
import type { Abort } from './abort';
import type { Job, Message } from './delivery';
import type { HandlerCall } from './options';
import { openerIn, type Source } from './source';

const ROLL_BACK = new Error('the handler has chosen another outcome, or was interrupted');

/** Commits the handler's writes with the completion. Any other outcome rolls them back. */
export async function callInTransaction(source: Source, call: HandlerCall, abort: Abort): Promise<unknown> {
  const delivery = call.deliveries[0] as Job | Message;
  let result;
  try {
    await atomically(openerIn(source, source.transaction, 'transaction'), async (transaction) => {
      // An application may repeat a transaction that has failed to commit.
      delivery.isFinished = false;
      result = await source.handler(call, transaction);
      if ('usedSteps' in delivery) delivery.usedSteps?.checkCompletion();
      if (delivery.verdict ?? abort.reason) throw ROLL_BACK;
      return result;
    }, async (transaction, value) => {
      if (!delivery.isFinished) await delivery.finish(transaction, value);
    });
  } catch (error) {
    // A log's message waits for a repaired worker.
    if (error instanceof Misplaced && source.group === undefined) delivery.fail(error);
    if (error !== ROLL_BACK) throw error;
  }
  return result;
}
