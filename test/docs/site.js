// Reads build/site in Chromium. Prints "ok …" and "not ok …".
'use strict';

const { once } = require('node:events');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const { assert, launch } = require('../cli/browser');

const SITE = path.join(__dirname, '../../build/site');
const TYPES = { '.html': 'text/html', '.css': 'text/css', '.js': 'text/javascript', '.svg': 'image/svg+xml' };

function serve(request, response) {
  const file = path.join(SITE, new URL(request.url, 'http://site').pathname);

  fs.readFile(file, (error, content) => {
    response.writeHead(error ? 404 : 200, { 'content-type': TYPES[path.extname(file)] ?? 'application/octet-stream' });
    response.end(content);
  });
}

// Runs in the browser, and parses the page without showing it.
async function read(url) {
  const page = new DOMParser().parseFromString(await (await fetch(url)).text(), 'text/html');
  const article = page.querySelector('article');
  const all = (selector, value) => [...article.querySelectorAll(selector)].map(value);
  const anchors = all('[id]', (element) => `${url}#${element.id}`);
  const links = all('a[href]:not([href^=http])', (link) => new URL(link.getAttribute('href'), url).href);

  all('code', (code) => code.replaceWith('code'));
  return { url, anchors, links, markdown: article.innerHTML.match(/.*(`|<!--|\]\(|\| ?---|\*\*|^- |^#+ ).*/gm) ?? [] };
}

async function check(title, run) {
  try {
    await run();
    console.log('ok site:', title);
  } catch (error) {
    process.exitCode = 1;
    console.log('not ok site:', title, `\n${error.stack}`);
  }
}

async function main() {
  const server = http.createServer(serve).listen(0, '127.0.0.1');
  const [browser] = await Promise.all([launch(), once(server, 'listening')]);
  const origin = `http://127.0.0.1:${server.address().port}`;
  const tab = await browser.newPage({ viewport: { width: 1400, height: 900 } });
  const faults = [];

  tab.setDefaultTimeout(180_000);
  tab.on('pageerror', (error) => faults.push(error.message));
  await tab.route((url) => url.origin !== origin, (route) => {
    faults.push(route.request().url());
    return route.abort();
  });
  await tab.goto(`${origin}/index.html`);

  const urls = new Set(await tab.$$eval('.md-nav--primary a', (links) => links.map((link) => link.href.split('#')[0])));
  const pages = await Promise.all([...urls].map((url) => tab.evaluate(read, url)));

  await check('no Markdown and no step of the tests is left in a page', () => {
    assert.ok(urls.has(`${origin}/reference/errors.html`));
    assert.deepEqual(pages.flatMap((page) => page.markdown.map((line) => `${page.url}: ${line}`)), []);
  });
  await check('each link leads to a page of the navigation, and to its heading', () => {
    const targets = new Set([...urls, ...pages.flatMap((page) => page.anchors)]);

    assert.deepEqual(pages.flatMap((page) => page.links).filter((link) => !targets.has(link)), []);
  });
  for (const [words, page] of Object.entries({
    retry: 'guide/retries', unique: 'guide/unique-jobs', 'rate limit': 'guide/limits', 'web UI': 'guide/web-ui', CLI: 'guide/cli',
    privilege: 'guide/privileges', slot: 'guide/server', dequeue_any: 'reference/work-queues',
  })) {
    await check(`a search for "${words}" has ${page} among its first three results`, async () => {
      await tab.fill('.md-search__input', words);
      await tab.press('.md-search__input', 'End');
      await tab.waitForSelector('.md-search-result__item');
      const found = await tab.$$eval('.md-search-result__item > a:first-child', (links) => links.map((link) => link.pathname));

      await tab.$eval('.md-search-result__list', (list) => list.replaceChildren());
      assert.ok(found.slice(0, 3).includes(`/${page}.html`), found.join(' '));
    });
  }
  await check('no script fails, and no other host is asked', () => assert.deepEqual(faults, []));
  await browser.close();
  server.close();
}

main();
