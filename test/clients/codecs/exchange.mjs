// See exchange.py.
import { Queen, Worker } from 'pg-queen';
import { codec } from './aes-codec.mjs';

const [action, queue, ...ids] = process.argv.slice(2);
const queen = new Queen({ codec });
const next = `${queue}.next`;
if (action === 'work') {
  await new Worker({ codec }).work(queue, async (job) => {
    await queen.enqueue(next, [job.message.arguments, await job.waitForSignal('value'), await job.waitForSignal('bare')]);
  }).run({ burst: true });
} else {
  for (const id of ids) {
    const { message } = await queen.getJob(queue, id);
    if (action === 'relay') {
      await queen.enqueue(next, Buffer.isBuffer(message) ? message.reverse() : [message]);
    } else {
      const copy = await queen.enqueue(next, message);
      await queen.signalJob(next, copy, 'value', message);
      await queen.signalJob(next, copy, 'bare');
    }
  }
}
await queen.close();
