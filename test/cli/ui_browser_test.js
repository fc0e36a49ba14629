// What of queen ui only a browser shows: logins, cookies, other origins, and a server that goes away.
'use strict';

const { assert, main, test } = require('./browser');

test('the token leaves the address', async (t) => {
  const server = await t.serve();
  const page = await t.visitor();

  await page.goto(server.address);
  assert.equal(page.url(), `${server.origin}/`);
  await page.getByRole('link', { name: 'queen', exact: true }).waitFor();
});

test('a confirmation keeps its SQL in step with its fields, and returns with the outcome', async (t) => {
  t.sql("SELECT queen.create_queue('mail', 'work')");
  const page = await t.open('/action?do=configure&queue=mail&option=max_deliveries');

  await page.getByLabel('Value').fill('17');
  await page.locator('pre.sql', { hasText: '17' }).waitFor();
  await page.getByRole('button', { name: 'Change' }).click();
  await page.getByRole('status').filter({ hasText: 'max_deliveries' }).waitFor();
});

main();
