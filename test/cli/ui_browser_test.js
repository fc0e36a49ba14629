// What of queen ui only a browser shows: logins, cookies, other origins, a proxy with TLS, and a server that goes away.
// tier: more
'use strict';

const { execFileSync } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const https = require('node:https');
const { assert, main, test, until } = require('./browser');

const PAUSE = '/action?do=pause&queue=mail';
const DATA = process.env.QUEEN_SERVER_DATA;

function pgCtl(...args) {
  execFileSync(`${process.cwd()}/tools/as_user.sh`,
    ['pg_ctl', '-s', '-D', DATA, '-l', process.env.QUEEN_SERVER_LOG, ...args], { cwd: '/', stdio: 'ignore' });
}

async function listen(server) {
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return `127.0.0.1:${server.address().port}`;
}

const isPaused = (t) => t.sql('SELECT paused FROM queen.describe_queues()') === 't';

test('the token leaves the address, and a link from elsewhere opens its page', async (t) => {
  t.sql("SELECT queen.create_queue('mail', 'work')");
  const [server, second] = [await t.serve(), await t.serve()];
  const page = await t.visitor();
  const chat = await listen(http.createServer((_, response) => {
    response.setHeader('Content-Type', 'text/html').end(`<a href="${server.origin}${PAUSE}">look</a>`);
  }));

  await page.goto(server.address);
  assert.equal(page.url(), `${server.origin}/`);
  assert.equal(await page.evaluate('document.cookie'), '');
  // which must not replace the cookie of the first
  await page.goto(second.address);
  await page.goto(`http://${chat.replace('127.0.0.1', 'localhost')}/`);
  await page.getByRole('link').click();
  assert.equal(await page.locator('h1').textContent(), 'Pause queue "mail"');
});

test('a browser is told why it is refused: no token, another Host, or too large', async (t) => {
  const server = await t.serve();
  const page = await t.visitor();
  const logIn = async (token) => {
    await page.getByLabel('Token').fill(token);
    await page.getByRole('button', { name: 'Log in' }).click();
  };

  // Chromium takes any name that ends in .localhost for loopback
  for (const [address, status, text] of [
    [server.address.replace('127.0.0.1', 'other.localhost'), 421, 'not served under the name "other.localhost"'],
    [`${server.address}&${'a'.repeat(9000)}`, 414, 'the address has more than 8 kB'],
    [`${server.origin}/queues`, 401, 'enter its token'],
  ]) {
    assert.equal((await page.goto(address)).status(), status);
    await page.getByText(text).waitFor();
  }
  await logIn('a'.repeat(9000));
  await page.getByText('the limit is 8192').waitFor();
  await page.goto(`${server.origin}/queues`);
  await logIn(new URL(server.address).searchParams.get('token'));
  await page.getByRole('heading', { name: 'Queues', exact: true }).waitFor();
});

test('a page on another port can neither post, read nor frame', async (t) => {
  t.sql("SELECT queen.create_queue('mail', 'work')");
  const page = await t.open(PAUSE);
  const target = page.url();
  // even with the CSRF token
  const fields = await page.locator('#action [type=hidden]').evaluateAll((all) => all.map((one) => one.outerHTML));
  const other = await listen(http.createServer((_, response) => {
    response.setHeader('Content-Type', 'text/html')
      .end(`<iframe src="${target}"></iframe><form method="post" action="${target}">${fields.join('')}<button>go</button></form>`);
  }));

  await page.goto(`http://${other}/`);
  assert.equal(await page.frames()[1].locator('#action').count(), 0);
  await assert.rejects(page.evaluate((url) => fetch(url, { credentials: 'include' }), target));
  await page.getByRole('button').click();
  await page.getByText('the form comes from another origin').waitFor();
  assert.ok(!isPaused(t));
  // Chromium reports what it has blocked
  t.errors.length = 0;
});

test('markup that got into a page could run no script', async (t) => {
  const page = await t.open('/');

  await assert.rejects(page.addScriptTag({ content: 'document.title = "taken"' }));
  assert.notEqual(await page.title(), 'taken');
  await until(() => t.errors.length > 0);
  assert.match(t.errors.splice(0).join(), /Content Security Policy/);
});

test('a confirmation keeps its SQL in step with its fields, also without scripts', async (t) => {
  t.sql("SELECT queen.create_queue('mail', 'work')");
  for (const [javaScriptEnabled, value] of [[true, '17'], [false, '18']]) {
    const page = await t.open('/action?do=configure&queue=mail&option=max_delivery_attempts', { javaScriptEnabled });

    await page.getByLabel('Value').fill(value);
    if (!javaScriptEnabled) await page.getByRole('button', { name: 'Update the SQL' }).click();
    await page.locator('pre.sql', { hasText: value }).waitFor();
    await page.getByLabel('Value').press('Enter');
    assert.equal(await page.locator('#flash').innerText(), `Queue "mail" now has max_delivery_attempts = ${value}.`);
  }
});

test('behind a proxy with TLS and a prefix, a role logs in, acts and logs out', async (t) => {
  t.sql("SELECT queen.create_queue('mail', 'work'); CREATE ROLE ann LOGIN PASSWORD 'pä ss&'; SELECT queen.grant_admin('ann')");
  fs.writeFileSync(`${DATA}/pg_hba.conf`, `local all ann scram-sha-256\n${fs.readFileSync(`${DATA}/pg_hba.conf`)}`);
  pgCtl('restart');

  const pem = execFileSync('openssl', ['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes',
    '-subj', '/CN=127.0.0.1', '-keyout', '-'], { stdio: 'pipe' });
  const proxy = await listen(https.createServer({ key: pem, cert: pem }, (request, response) => {
    if (!request.url.startsWith('/queen/')) return response.writeHead(404).end();
    request.pipe(http.request(`${server.local}${request.url}`, { method: request.method, headers: request.headers },
      (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers))));
  }));
  const server = await t.serve(['--login', '--public-url', `https://${proxy}/queen`]);
  const page = await t.visitor({ ignoreHTTPSErrors: true });
  const logIn = async (password) => {
    await page.getByLabel('Role', { exact: true }).fill('ann');
    await page.getByLabel('Password').fill(password);
    await page.getByRole('button', { name: 'Log in' }).click();
  };

  await page.goto(`https://${proxy}/queen${PAUSE}`);
  await logIn('wrong');
  await page.getByText('The login has failed.').waitFor();
  await logIn('pä ss&');
  await page.getByRole('button', { name: 'Pause', exact: true }).click();
  await page.getByText('Paused queue "mail".').waitFor();
  assert.ok(isPaused(t));
  await page.getByRole('button', { name: 'Log out' }).click();
  await page.getByLabel('Password').waitFor();
  assert.deepEqual(await page.context().cookies(), []);
});

test('a page waits for a server that has gone away, and comes back by itself', async (t) => {
  t.sql("SELECT queen.create_queue('mail', 'work')");
  const page = await t.open(PAUSE);

  pgCtl('stop');
  try {
    await page.getByRole('button', { name: 'Pause', exact: true }).click();
    await page.getByRole('heading', { name: 'Waiting for the database' }).waitFor();
    await page.goto(PAUSE);
    await page.getByText('This page tries again by itself.').waitFor();
  } finally {
    pgCtl('start');
  }
  await page.getByRole('heading', { name: 'Pause queue "mail"' }).waitFor();
  assert.ok(!isPaused(t));
});

main();
