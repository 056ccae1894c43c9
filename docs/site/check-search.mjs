// Runs the queries of queries.tsv through the search code and index of a built site. Argument: the site's directory.
import console from "node:console";
import fs from "node:fs";
import path from "node:path";
import process from "node:process";
import { URL } from "node:url";
import vm from "node:vm";

const site = process.argv[2];
const browser = vm.createContext({ search: {} });
vm.runInContext("window = globalThis", browser);
for (const prefix of ["elasticlunr-", "search-", "searchindex-"]) {
  const script = fs.readdirSync(site).find((name) => name.startsWith(prefix));
  if (!script) throw new Error(`${site} has no ${prefix}*.js`);
  vm.runInContext(fs.readFileSync(path.join(site, script), "utf8"), browser);
}
/** @type {{ search(query: string, options: unknown): { ref: string }[] }} */
const index = browser.elasticlunr.Index.load(browser.search.index);

const lines = fs.readFileSync(new URL("queries.tsv", import.meta.url), "utf8").split("\n");
const queries = lines.filter((line) => line && !line.startsWith("#")).map((line) => line.split("\t"));
let passed = 0;
for (const [query, pages] of queries) {
  const expected = pages.split(" ").map((page) => path.join("docs", `${page}.html`));
  const results = index.search(query, browser.search.search_options).slice(0, 3);
  /** @type {string[]} */
  const found = results.map((result) => browser.search.doc_urls[result.ref]);
  if (found.some((url) => expected.includes(url.split("#")[0]))) passed += 1;
  else console.error(`"${query}" should find ${pages}, but finds: ${found.join(" ") || "nothing"}`);
}
console.log(`${passed} of ${queries.length} queries find their page`);
process.exitCode = passed === queries.length ? 0 : 1;
