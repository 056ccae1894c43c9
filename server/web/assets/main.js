// Starts the page, and updates it each second while it is visible.

import * as api from "./api.js";
import { Charts } from "./charts.js";
import { showDiagram } from "./diagram.js";
import { byId } from "./dom.js";
import { FailoverDialog } from "./failover.js";
import { clock } from "./format.js";
import { showAccount, showLogin } from "./login.js";
import { showMigrations } from "./migrations.js";
import { showEvents, showNotice, showProblems } from "./status.js";
import { createTables } from "./tables.js";

/** @import { Account } from "./api.js" */

const PERIOD_MS = 1000;
/** CLIENT LIST delays the commands of a node with many clients, so tables are loaded less often. */
const TABLE_PERIOD_MS = 5000;
const VIEWS = /** @type {const} */ (["overview", "slowlog", "clients"]);

class Page {
  /** @type {Account | undefined} */
  #account;
  /** @type {number | undefined} When the overview on the page has arrived. */
  #updatedMs;
  #tableDueMs = 0;
  #isPaused = false;
  #hasEnded = false;
  #charts = new Charts();
  #failover = new FailoverDialog();
  #tables = createTables();

  constructor() {
    addEventListener("hashchange", () => {
      if (this.#hasEnded) return;
      this.#showView();
      this.#refreshTable();
    });
    byId("pause").addEventListener("click", () => this.#setPaused(!this.#isPaused));
    // The outcome of a failover needs updates.
    byId("failover-confirm").addEventListener("click", () => this.#setPaused(false));
    byId("switch-user").addEventListener("click", () => {
      if (this.#account?.has_session) api.logOut().then(() => location.reload(), (error) => this.#showError(error));
      else this.#end({ canCancel: true });
    });
  }

  async run() {
    while (!this.#hasEnded) {
      const next = new Promise((resolve) => setTimeout(resolve, PERIOD_MS));
      if (!document.hidden && !this.#isPaused) await this.#update().catch((error) => this.#showError(error));
      await next;
    }
  }

  async #update() {
    const account = await api.account();
    if (this.#hasEnded) return;
    // The session has ended, and the default user needs no password. Or another tab has logged in.
    if (this.#account && this.#account.user !== account.user) return location.reload();
    if (JSON.stringify(account) !== JSON.stringify(this.#account)) showAccount(account);
    this.#account = account;
    const overview = await api.overview();
    if (this.#hasEnded || this.#isPaused) return;
    this.#updatedMs = Date.now();
    document.body.classList.remove("is-stale");
    this.#showView();
    showProblems(overview);
    showDiagram(overview, account.may_fail_over);
    showMigrations(overview);
    showEvents(overview);
    this.#charts.update(overview);
    this.#failover.update(overview);
    if (Date.now() >= this.#tableDueMs) this.#refreshTable();
  }

  #view() {
    return VIEWS.find((view) => location.hash === `#${view}`) ?? "overview";
  }

  /** Shows the view that the address names, or none if there is no overview. */
  #showView() {
    byId("tabs").hidden = !this.#updatedMs;
    for (const view of VIEWS) byId(`${view}-view`).hidden = !this.#updatedMs || view !== this.#view();
    for (const tab of byId("tabs").querySelectorAll("a")) tab.ariaCurrent = tab.hash === `#${this.#view()}` ? "page" : null;
  }

  async #refreshTable() {
    const view = this.#view();
    if (view === "overview") return;
    this.#tableDueMs = Infinity;
    await this.#tables[view].refresh();
    this.#tableDueMs = Date.now() + TABLE_PERIOD_MS;
  }

  /** @param {boolean} isPaused */
  #setPaused(isPaused) {
    this.#isPaused = isPaused;
    byId("pause").textContent = isPaused ? "Resume" : "Pause";
    if (isPaused) showNotice("neutral", "Paused.", this.#age());
  }

  #age() {
    return this.#updatedMs ? `The page shows the state at ${clock(this.#updatedMs)}.` : "";
  }

  /** @param {unknown} error */
  #showError(error) {
    if (this.#hasEnded) return;
    const status = error instanceof api.Refusal ? error.status : undefined;
    if (status === 401) {
      this.#end({ canCancel: false });
    } else if (status === 403) {
      this.#updatedMs = undefined;
      this.#showView();
      showNotice("neutral", "No access.", api.explain(error));
    } else {
      if (status === undefined) console.warn(error);
      document.body.classList.add("is-stale");
      showNotice("bad", api.explain(error), this.#age());
    }
  }

  /** @param {{canCancel: boolean}} options */
  #end(options) {
    this.#hasEnded = true;
    this.#charts.stop();
    showLogin(options);
  }
}

new Page().run();
