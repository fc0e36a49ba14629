// node_app.js PACKAGE: runs the orders that are ready.
const { Pool } = require("pg");
const { Worker } = require(process.argv[2]);

const pool = new Pool();
const value = async (text, ...values) => (await pool.query({ text, values, rowMode: "array" })).rows[0][0];

async function fulfil(job) {
  const name = job.message, [kind] = name.split(" "), seen = { steps: [], waited: [] };
  for (const [n, sample] of (await value("SELECT samples()")).entries()) seen.steps.push(await job.step(`sample ${n}`, () => sample));
  seen.named = await job.step("approval#2", () => value("SELECT note($1, 'approval#2')", name));
  if (kind === "sleep") {
    await job.sleep("trial", "7 days");
  } else if (kind === "children") {
    seen.waited = (await job.children("parts", Array(2).fill({ queue: "parts", message: name }))).map(({ result }) => result);
  } else {
    seen.waited.push(await job.waitForSignal("approval"));
    if (kind === "again") seen.waited.push(await job.waitForSignal("approval"));
  }
  seen.early = await job.waitForSignal("early#2");
  await job.step("ship", () => value("SELECT note($1, 'ship', $2)", name, JSON.stringify(seen)));
}

new Worker({ concurrency: 1 }).work("orders", fulfil).run({ burst: true }).then(() => pool.end());
