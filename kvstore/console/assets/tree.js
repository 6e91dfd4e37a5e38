// The tree of keys. Folders are loaded when they are opened, one page at a time. The keyboard
// follows the tree view pattern of WAI-ARIA.

import { escapeBytes } from "./bytes.js";
import { empty, errorBox, fill, h, showError } from "./dom.js";
import { number } from "./format.js";
import { readPage } from "./store.js";

const NAME_BYTES_MAX = 300;

const groupOf = (item) => item.querySelector(":scope > ul");
const parentOf = (item) => item.parentElement.closest("li");

export class Tree {
  element = h("div.tree", { onkeydown: (event) => this.#onKey(event) }, empty("Loading…"));
  #open = new Set();
  #selected = null;
  #loads = 0;
  #onSelect;
  #signal;

  /** `onSelect` gets { key, folder }. */
  constructor(onSelect, signal) {
    this.#onSelect = onSelect;
    this.#signal = signal;
  }

  /** Loads the top level and all open folders. */
  async reload() {
    const load = ++this.#loads;
    let content = h("ul", { role: "tree", ariaLabel: "Keys" });
    try {
      await this.#appendPage(content, "", "");
      if (!content.hasChildNodes()) content = empty("No keys.");
    } catch (error) {
      content = errorBox(error);
    }
    if (load !== this.#loads) return;
    fill(this.element, content);
    this.#mark();
  }

  /** Marks an entry; returns whether folders were opened for it, which requires a reload. */
  select(entry) {
    this.#selected = entry;
    const before = this.#open.size;
    for (const { index } of entry.key.matchAll(/(?<=.)\//gs)) {
      const folder = entry.key.slice(0, index + 1);
      if (!entry.folder || folder !== entry.key) this.#open.add(folder);
    }
    this.#mark();
    return this.#open.size > before;
  }

  #items() {
    return [...this.element.querySelectorAll("li")];
  }

  #mark() {
    const items = this.#items();
    const { key, folder } = this.#selected;
    const selected = items.find(({ entry }) => entry?.key === key && entry.folder === folder);
    for (const item of items) item.ariaSelected = item === selected;
    this.#setTabStop(items.find((item) => item === document.activeElement) ?? selected ?? items[0]);
  }

  #setTabStop(item) {
    this.element.querySelector('[tabindex="0"]')?.setAttribute("tabindex", "-1");
    item?.setAttribute("tabindex", "0");
  }

  #focus(item) {
    if (!item) return;
    this.#setTabStop(item);
    item.focus({ preventScroll: true });
    item.firstChild.scrollIntoView({ block: "nearest" });
  }

  async #appendPage(list, prefix, from) {
    const { entries, next } = await readPage("children", prefix, from, {}, this.#signal);
    const items = entries.map((entry) => this.#entryItem(prefix, entry));
    const open = items.filter(({ entry }) => entry.folder && this.#open.has(entry.key));
    await Promise.all(open.map((item) => this.#expand(item)));
    list.append(...items);
    if (next) list.append(this.#moreItem(list, prefix, next));
  }

  #item(row, activate) {
    const item = h("li", { role: "treeitem", tabIndex: -1 }, row);
    row.onclick = () => this.#run(item, activate);
    return item;
  }

  async #run(item, action) {
    this.#focus(item);
    if (item.ariaBusy) return;
    item.ariaBusy = "true";
    await action().catch(showError);
    item.ariaBusy = null;
    this.#mark();
  }

  #entryItem(prefix, { key, count }) {
    const entry = { key, folder: Boolean(count) };
    const name = escapeBytes((key.slice(prefix.length) || key).slice(0, NAME_BYTES_MAX));
    const row = h(
      "div.row",
      h("span.mono", { title: name }, name),
      count && h("small", number(count)),
    );
    const item = this.#item(row, async () => {
      this.#onSelect(entry);
      if (item.ariaExpanded === "false") await this.#expand(item);
      else if (entry.folder) this.#collapse(item);
    });
    return Object.assign(item, { entry, ariaExpanded: entry.folder ? "false" : null });
  }

  #moreItem(list, prefix, next) {
    const item = this.#item(h("div.row.more", h("span", "Load more")), async () => {
      await this.#appendPage(list, prefix, next);
      this.#focus(item.nextSibling ?? item.previousSibling);
      item.remove();
    });
    return item;
  }

  async #expand(item) {
    const group = h("ul", { role: "group" });
    await this.#appendPage(group, item.entry.key, "");
    this.#open.add(item.entry.key);
    item.append(group);
    item.ariaExpanded = "true";
  }

  #collapse(item) {
    this.#open.delete(item.entry.key);
    groupOf(item).remove();
    item.ariaExpanded = "false";
  }

  #onKey(event) {
    const item = event.target.closest("li");
    if (!item || event.altKey || event.ctrlKey || event.metaKey) return;
    const items = this.#items();
    const index = items.indexOf(item);
    const handler = {
      ArrowDown: () => this.#focus(items[index + 1]),
      ArrowUp: () => this.#focus(items[index - 1]),
      Home: () => this.#focus(items[0]),
      End: () => this.#focus(items.at(-1)),
      ArrowRight: () =>
        item.ariaExpanded === "false"
          ? this.#run(item, () => this.#expand(item))
          : this.#focus(groupOf(item)?.firstChild),
      ArrowLeft: () => (groupOf(item) ? this.#collapse(item) : this.#focus(parentOf(item))),
      Enter: () => item.firstChild.click(),
      " ": () => item.firstChild.click(),
    }[event.key];
    if (!handler) return;
    event.preventDefault();
    handler();
  }
}
