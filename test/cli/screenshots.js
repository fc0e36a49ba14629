// Takes the pictures of the manual from a running demo:
//
//   make demo UI=1
//   node test/cli/screenshots.js ADDRESS DIRECTORY [NAME…]
//
// ADDRESS is the one that the demo prints. The charts are by the minute, so let it run for an hour first.
'use strict';

const path = require('node:path');
const { launch } = require('./browser');

const DESK = { width: 1280, height: 1000 };
const TALL = { width: 1280, height: 1176 };
const PICTURES = {
  'overview': ['/', 'light', TALL],
  'overview-dark': ['/', 'dark', TALL],
  'overview-phone': ['/', 'light', { width: 375, height: 812 }],
  'queue': ['/queue?name=orders', 'dark', DESK],
  'messages': ['/messages?queue=mail', 'light', DESK],
  'dead': ['/dead?queue=mail', 'light', DESK],
};

async function main(address, directory, ...names) {
  if (!directory || names.some((name) => !PICTURES[name]))
    throw new Error(`usage: screenshots.js ADDRESS DIRECTORY [${Object.keys(PICTURES).join('|')}]…`);

  const browser = await launch();

  try {
    for (const name of names.length ? names : Object.keys(PICTURES)) {
      const [target, colorScheme, viewport] = PICTURES[name];
      const page = await browser.newPage({ baseURL: address, colorScheme, viewport, deviceScaleFactor: 2 });

      await page.goto(address);
      if (!(await page.goto(target)).ok()) throw new Error(`${target}: ${await page.locator('main').innerText()}`);
      await page.screenshot({ path: path.join(directory, `${name}.png`) });
      await page.close();
    }
  } finally {
    await browser.close();
  }
}

main(...process.argv.slice(2)).catch((error) => {
  console.error(error.message);
  process.exitCode = 1;
});
