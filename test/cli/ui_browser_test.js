// What of queen ui only a browser shows: logins, cookies, other origins, and a server that goes away.
'use strict';

const { assert, main, test } = require('./browser');

test('the token leaves the address', async (t) => {
  const server = await t.serve();
  const page = await t.visitor();

  await page.goto(server.address);
  assert.equal(page.url(), `${server.origin}/`);
  await page.getByRole('link', { name: 'Overview' }).first().waitFor();
});

main();
