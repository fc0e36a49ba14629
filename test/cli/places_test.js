// The pages where they are run in earnest: behind a proxy, masked or read-only, across restarts, on a standby and on a cluster.
// tier: more
'use strict';

const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const http = require('node:http');
const https = require('node:https');
const { assert, main, test, until } = require('./browser');
const { completions, deaths, press, textOf, tilesOf } = require('./looks');
const { DATA, asServer, listen, openStill, pgCtl, startCluster, stopClock, testWithCluster, tick } = require('./outages');

const CONFIGURE = '/action?do=configure&queue=mail&option=max_delivery_attempts';
const isWell = (page) => page.locator('[data-verdict]').isVisible();

// An action that would have its effect again if it were repeated.
const RULE = "SELECT queen.create_queue('orders', 'log'); SELECT queen.declare_cron('orders', 'yearly', '0 0 1 1 *', '1')";
const RUN = '/action?do=run-cron&queue=orders&timer=yearly';
const IN_DOUBT = 'The action may or may not have been done.';
const SENT_BEFORE = 'This form was sent before, and may have been carried out then.';
const runs = (t) => Number(t.sql("SELECT count(*) FROM queen.peek('orders')"));

// A proxy with TLS for the path /queen/. Returns { url, start(args), losesAnswers }.
async function startProxy(t, { stripsPrefix }) {
  const pem = execFileSync('openssl', ['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes',
    '-subj', '/CN=127.0.0.1', '-keyout', '-'], { stdio: 'pipe' });
  const proxy = { start: async (args) => (proxy.server = await t.serve([...args, '--public-url', proxy.url])) };
  const address = await listen(https.createServer({ key: pem, cert: pem }, (request, response) => {
    const fail = () => response.writeHead(503, { 'Content-Type': 'text/html' }).end('<h1>Service Unavailable</h1>');

    if (!request.url.startsWith('/queen/')) return t.errors.push(`outside the prefix: ${request.url}`) && fail();
    request.pipe(http.request(proxy.server.local + request.url.slice(stripsPrefix ? '/queen'.length : 0),
      { method: request.method, headers: request.headers, agent: false },
      (answer) => (proxy.losesAnswers ? fail() : answer.pipe(response.writeHead(answer.statusCode, answer.headers)))).on('error', fail));
  }));

  return Object.assign(proxy, { url: `https://${address}/queen` });
}

// A commit is written, and then waits for a standby that never answers: it is done, but nobody is told.
async function interruptCommit(t, page, interrupt) {
  const waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'queen ui'";

  t.sql('ALTER SYSTEM SET synchronous_standby_names = away');
  pgCtl('restart');
  t.sql('ALTER SYSTEM RESET synchronous_standby_names');
  try {
    const clicked = page.locator('#action button.primary').click();

    await until(() => t.sql(`SELECT count(*) ${waiting}`) === '1');
    await interrupt();
    await clicked;
  } finally {
    pgCtl('restart', '-m', 'immediate');
  }
}

for (const stripsPrefix of [false, true])
  test(`behind a proxy with TLS that ${stripsPrefix ? 'strips' : 'keeps'} a prefix, a role logs in, watches, acts and logs out`, async (t) => {
    const role = `ann_${stripsPrefix}`;

    t.sql(`SELECT queen.create_queue('mail', 'work'); CREATE ROLE ${role} LOGIN PASSWORD 'pä ss&'; SELECT queen.grant_admin('${role}')`);
    fs.writeFileSync(`${DATA}/pg_hba.conf`, `local all ${role} scram-sha-256\n${fs.readFileSync(`${DATA}/pg_hba.conf`)}`);
    pgCtl('restart');
    const proxy = await startProxy(t, { stripsPrefix });
    const page = await t.visitor({ ignoreHTTPSErrors: true });
    const logIn = async (password) => {
      await page.getByLabel('Role', { exact: true }).fill(role);
      await page.getByLabel('Password').fill(password);
      await page.getByRole('button', { name: 'Log in' }).click();
    };

    await proxy.start(['--login']);
    await page.goto(`${proxy.url}${CONFIGURE}&back=%2Fqueue%3Fname%3Dmail`);
    await logIn('wrong');
    await page.getByText('The login has failed.').waitFor();
    await logIn('pä ss&');
    await page.waitForLoadState();
    await page.locator('#action [name=value]').fill('17');
    await page.locator('pre.sql', { hasText: '17' }).waitFor();
    assert.deepEqual(await press(page), [true, 'Queue "mail" now has max_delivery_attempts = 17.']);

    await stopClock(page);
    t.sql("SELECT queen.enqueue('mail', '1'); SELECT queen.collect()");
    await tick(page);
    assert.equal((await tilesOf(page)).Ready, '1');
    assert.deepEqual(await page.locator('a[href^="/"]:not([href^="/queen/"])').allTextContents(), []);
    proxy.losesAnswers = true;
    await tick(page);
    assert.match(await textOf(page, '#away'), /^queen ui does not answer/);
    proxy.losesAnswers = false;

    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByLabel('Password').waitFor();
    assert.deepEqual(await page.context().cookies(), []);
  });

// With a script the confirmation stays, and its button sends the form again. Without one, a reload does.
for (const javaScriptEnabled of [true, false]) {
  const mode = javaScriptEnabled ? 'with a script' : 'without a script';
  const send = (page) => page.locator('#action button.primary').click();
  const sendAgain = (page) => (javaScriptEnabled ? send(page) : page.reload());

  test(`an action whose answer a proxy has lost is repeated only by a new confirmation, ${mode}`, async (t) => {
    t.sql(RULE);
    const proxy = await startProxy(t, { stripsPrefix: true });
    const page = await t.visitor({ ignoreHTTPSErrors: true, javaScriptEnabled });

    await page.goto((await proxy.start([])).address);
    await page.goto(proxy.url + RUN);
    proxy.losesAnswers = true;
    await send(page);
    await page.getByText(javaScriptEnabled ? IN_DOUBT : 'Service Unavailable').waitFor();
    proxy.losesAnswers = false;
    await sendAgain(page);
    await page.getByText(SENT_BEFORE).waitFor();
    assert.equal(runs(t), 1);
    await page.goto(proxy.url + RUN);
    assert.deepEqual([(await press(page))[0], runs(t)], [true, 2]);
  });

  test(`an action during which the database crashes is in doubt, and is not repeated, ${mode}`, async (t) => {
    t.sql(RULE);
    const page = await t.open(RUN, { javaScriptEnabled });

    await interruptCommit(t, page, () => pgCtl('restart', '-m', 'immediate'));
    await page.getByText(IN_DOUBT).waitFor();
    assert.equal(runs(t), 1);
    await sendAgain(page);
    await page.getByText(SENT_BEFORE).waitFor();
    assert.equal(runs(t), 1);
  });

  test(`an action that finds the database down says that nothing was changed, and can be sent again, ${mode}`, async (t) => {
    t.sql(RULE);
    const page = await t.open(RUN, { javaScriptEnabled });

    pgCtl('stop');
    await send(page);
    await page.getByText('Nothing was changed.').waitFor().finally(() => pgCtl('start'));
    assert.equal(runs(t), 0);
    await sendAgain(page);
    await page.locator('#flash.ok').waitFor();
    assert.equal(runs(t), 1);
  });

  test(`an action during which queen ui is killed is in doubt, and the next login does not repeat it, ${mode}`, async (t) => {
    const environment = { QUEEN_UI_TOKEN: 'the same after a restart' };

    t.sql(RULE);
    const server = await t.serve([], environment);
    const page = await t.visitor({ baseURL: server.origin, javaScriptEnabled });

    await page.goto(`${RUN}&token=${environment.QUEEN_UI_TOKEN}`);
    await interruptCommit(t, page, () => server.stop('SIGKILL'));
    if (javaScriptEnabled) await page.getByText(IN_DOUBT).waitFor();
    await t.serve(['--listen', new URL(server.origin).port], environment);
    await sendAgain(page);
    if (!javaScriptEnabled) await page.getByText('it may have been carried out then').waitFor();
    await page.getByLabel('Token').fill(environment.QUEEN_UI_TOKEN);
    await page.getByRole('button', { name: 'Log in' }).click();
    await page.locator('#action').waitFor();
    assert.equal(runs(t), 1);
  });
}

test("an action's outcome outlasts the page that waits for the database", async (t) => {
  t.sql(RULE);
  const page = await t.open(RUN);
  const form = Object.fromEntries(await page.evaluate("[...new FormData(document.querySelector('#action'))]"));

  await page.request.post(RUN, { form, headers: { Origin: t.server.origin }, maxRedirects: 0 });
  pgCtl('stop');
  await page.goto('/').finally(() => pgCtl('start'));
  await page.getByRole('heading', { name: 'Overview' }).waitFor();
  assert.match(await textOf(page, 'main'), /The rule's message was sent/);
});

test('no answer to a masked page has a secret, also in the previews of what is typed', async (t) => {
  t.sql(`SELECT queen.enqueue('mail', '{"password": "Hunter", "order": 4711}');
    SELECT queen.fail(message_id, receipt, 'password=Hunter') FROM queen.dequeue('mail');
    SELECT queen.enqueue('mail', '{"password": "Hunter", "order": 4711}', delay => '1 day');
    SELECT queen.create_queue('orders', 'log'), queen.subscribe('orders', 'billing');
    SELECT queen.push('orders', '{"password": "Hunter", "order": 4711}')`);
  const page = await t.open('/', { args: ['--mask', 'passw'] });

  for (const [action, field, value] of [
    ['retry-dead&queue=mail&all=yes', 'delay', '7 min'],
    ['run-jobs&queue=mail&state=scheduled', 'delay', '7 min'],
    ['configure&queue=mail&option=dead_retention', 'value', '1ms'],
    ['configure&queue=orders&option=retention', 'value', '1ms'],
    ['move-group&queue=orders&group=billing', 'position', 'end'],
  ]) {
    const shown = await page.goto(`/action?do=${action}`);
    const [preview] = await Promise.all([page.waitForResponse((answer) => answer.request().method() === 'POST'),
      page.locator(`#action [name=${field}]`).fill(value)]);

    for (const answer of [shown, preview]) assert.doesNotMatch(await answer.text(), /Hunter/, action);
    if (field === 'delay') assert.match(await preview.text(), /4711/, action);
  }
});

test('a confirmation that outlives a restart with --read-only previews nothing, and says why', async (t) => {
  const environment = { QUEEN_UI_TOKEN: 'the same after a restart' };

  t.sql("SELECT queen.create_queue('mail', 'work')");
  const server = await t.serve([], environment);
  const page = await t.visitor({ baseURL: server.origin });

  await page.goto(`${CONFIGURE}&token=${environment.QUEEN_UI_TOKEN}`);
  await server.stop();
  await t.serve(['--listen', new URL(server.origin).port, '--read-only'], environment);
  assert.match(await (await page.request.get(`/?token=${environment.QUEEN_UI_TOKEN}`)).text(), />read-only</);
  await Promise.all([page.waitForResponse((answer) => answer.status() === 403), page.locator('#action [name=value]').fill('17')]);
  await page.locator('pre.sql').waitFor({ state: 'hidden' });
  await page.reload();
  assert.match(await textOf(page, 'main'), /these pages are read-only/);
});

test('a standby gives no verdict and offers no action, until it is promoted', async (t) => {
  const folder = `${DATA}/../standby`;

  t.sql(`${completions('mail', 'Receipt', 1)} ${deaths('mail', 'Invoice', 1, 'no tax rate')} SELECT queen.collect()`);
  asServer('pg_basebackup', '-h', process.env.PGHOST, '-U', 'postgres', '-D', folder, '-RN', '-c', 'fast');
  asServer('pg_ctl', '-s', '-D', folder, '-l', `${folder}.log`, '-o', '-p 1', 'start');
  try {
    const page = await openStill(t, '/', { args: ['-p', '1'] });

    await tick(page);
    assert.match(await textOf(page, 'body'), /standby.*This server is a standby/);
    assert.ok(!await isWell(page));
    for (const target of ['/queue?name=mail', '/messages?queue=mail', '/dead?queue=mail']) {
      await page.goto(target);
      assert.equal(await page.locator('a[href^="/action"], button[name=do]').count(), 0, target);
    }
    await page.goto(CONFIGURE);
    assert.match(await textOf(page, 'main'), /a standby, on which nothing can be changed Start queen ui on the primary/);
    asServer('pg_ctl', '-s', '-D', folder, 'promote');
    await page.clock.resume();
    await until(async () => (await page.reload()).ok());
    await page.locator('#action [name=value]').fill('17');
    await page.locator('pre.sql', { hasText: '17' }).waitFor();
    assert.ok(...await press(page));
  } finally {
    asServer('pg_ctl', '-s', '-D', folder, '-m', 'immediate', 'stop');
  }
});

testWithCluster("a cluster's proxy previews and acts, and shows no good news while it lacks a node", async (t) => {
  const { proxy, lastNode } = await startCluster(t, 2);
  const page = await t.open('/action?do=retry-dead&queue=mail&all=yes', { args: ['-d', `${proxy} user=postgres`] });
  const showsGoodNews = async (target) => await page.goto(target) && page.locator('.empty.ok').isVisible();

  await page.locator('#action [name=delay]').fill('7 hours');
  await page.locator('pre.sql', { hasText: /queen_cluster\.retry_dead.*7/s }).waitFor();
  assert.ok(...await press(page));
  await until(() => showsGoodNews('/'));
  await stopClock(page);
  await lastNode('stop');
  await tick(page);
  assert.ok(!await isWell(page));
  assert.match(await textOf(page, '#warnings'), /This page lacks what is on that node/);
  for (const target of ['/dead', '/dead?queue=mail', '/']) assert.ok(!await showsGoodNews(target), target);
  await lastNode('start');
  await until(async () => await tick(page) ?? page.locator('.empty.ok').isVisible());
  assert.equal(await textOf(page, '#warnings'), '');
});

main();
