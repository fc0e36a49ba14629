// What of queen ui only a browser shows: logins, cookies, other origins, and a server that goes away.
// tier: more
'use strict';

const http = require('node:http');
const { assert, main, test, until } = require('./browser');
const { listen, pgCtl } = require('./outages');

const PAUSE = '/action?do=pause&queue=mail';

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
    if (!javaScriptEnabled) await page.locator('#preview').click();
    await page.locator('pre.sql', { hasText: value }).waitFor();
    await page.getByLabel('Value').press('Enter');
    assert.equal(await page.locator('#flash').innerText(), `Queue "mail" now has max_delivery_attempts = ${value}.`);
  }
});

test('a page waits for a server that has gone away, and comes back by itself', async (t) => {
  t.sql("SELECT queen.create_queue('mail', 'work')");
  const page = await t.open(PAUSE);

  pgCtl('stop');
  try {
    await page.getByRole('button', { name: 'Pause', exact: true }).click();
    await page.getByText('Nothing was changed.').waitFor();
    await page.goto(PAUSE);
    await page.getByText('This page tries again by itself.').waitFor();
  } finally {
    pgCtl('start');
  }
  await page.getByRole('heading', { name: 'Pause queue "mail"' }).waitFor();
  assert.ok(!isPaused(t));
});

main();
