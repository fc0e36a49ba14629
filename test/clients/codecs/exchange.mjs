// See exchange.py.
import { Queen } from 'pg-queen';
import { codec } from './aes-codec.mjs';

const [queue, ...ids] = process.argv.slice(2);
const queen = new Queen({ codec });
for (const id of ids) {
  const { message } = await queen.getJob(queue, id);
  await queen.enqueue(`${queue}.next`, Buffer.isBuffer(message) ? message.reverse() : [message]);
}
await queen.close();
