const { existsSync } = require('node:fs');
const { createInterface } = require('node:readline');
const { Queen, Worker } = require(`${process.argv[2]}/dist`);

async function produce() {
  const queen = new Queen();
  for await (const line of createInterface(process.stdin)) {
    const [kind, order] = line.split(' ');
    await queen.enqueue('node', { order }, { type: `send-${kind}` });
  }
}

function handle(job) {
  if (existsSync(job.message.order)) throw new RangeError('no tax rate');
}

if (process.argv[3] === 'work') new Worker().work('node', handle).start();
else produce();
