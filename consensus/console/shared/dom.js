// Creates elements. Strings always become text nodes, never HTML.

const TOAST_MS = 6000;
const DOWNLOAD_MS = 60000;

const nodes = (children) => children.flat(Infinity).filter((child) => child || child === 0);

/** h("p.note", { title: "optional properties" }, "text", child, false, [more]) */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  if (classes.length) element.classList.add(...classes);
  const properties = children[0]?.constructor === Object ? children.shift() : {};
  element.append(...nodes(children));
  return Object.assign(element, properties);
}

export const fill = (element, ...children) => element.replaceChildren(...nodes(children));

export function sentence({ message }) {
  const text = /^https?:/.test(message) ? message : message.replace(/^./, (c) => c.toUpperCase());
  return text.endsWith(".") ? text : `${text}.`;
}

export const errorBox = (error) => h("p.notice.bad", { role: "alert" }, sentence(error));
export const badge = (text, tone = "neutral") => h(`span.badge.${tone}`, text);
export const empty = (text) => h("p.empty", text);
export const actions = (...children) => h("div.actions", children);
export const heading = (title, ...buttons) => h("div.heading", title, actions(buttons));
export const href = (page, parameters) => `#${page}?${new URLSearchParams(parameters)}`;

export function toast(text, tone = "good") {
  const element = h(`p.notice.${tone}`, text);
  fill(document.getElementById("toasts"), element);
  setTimeout(() => element.remove(), tone === "good" ? TOAST_MS : 3 * TOAST_MS);
}

export function showError(error) {
  if (error.name !== "AbortError") toast(sentence(error), "bad");
}

/** A button that ignores clicks while its action runs, and shows the action's error. */
export function button(text, action, { tone = "plain", label = null } = {}) {
  const element = h(`button.${tone}`, { type: "button", ariaLabel: label, action }, text);
  element.onclick = async () => {
    if (element.ariaBusy) return;
    element.ariaBusy = "true";
    try {
      await element.action();
    } catch (error) {
      showError(error);
    } finally {
      element.ariaBusy = null;
    }
  };
  return element;
}

/** Buttons of which one is pressed. The selection stays if `select` returns false. */
export function switcher(label, options, current, select) {
  const mark = (chosen) =>
    buttons.forEach((each) => (each.ariaPressed = each.textContent === chosen));
  const buttons = options.map((option) =>
    button(option, () => {
      if (select(option) !== false) mark(option);
    }),
  );
  mark(current);
  return h("div.switcher", { role: "group", ariaLabel: label }, buttons);
}

export function field(label, { hint, options, ...properties }) {
  const tag = properties.rows ? "textarea" : "input";
  const control = options
    ? h(
        "select",
        properties,
        Object.entries(options).map(([value, text]) => h("option", { value }, text)),
      )
    : h(tag, { autocomplete: "off", autocapitalize: "off", spellcheck: false, ...properties });
  return h("label.field", h("span", label), control, hint && h("small", hint));
}

export function checkbox(label, properties) {
  return h("label.check", h("input", { type: "checkbox", ...properties }), h("span", label));
}

/** A form that passes its fields by name to `submit`. */
export function form(className, submit, ...children) {
  const onsubmit = (event) => {
    event.preventDefault();
    submit(Object.fromEntries(new FormData(event.target)));
  };
  return h(`form.${className}`, { onsubmit }, children);
}

/** Cells beyond the columns are left out. On narrow screens each cell shows its column's name. */
export function tableRow(columns, cells) {
  const cell = (column, index) => {
    const element = h("td", h("div", cells[index]));
    element.dataset.label = column;
    return element;
  };
  return h("tr", nodes(columns).map(cell));
}

export function table(columns, rows) {
  const header = (name) =>
    h("th", { scope: "col" }, name === "Actions" ? h("span.hidden-label", name) : name);
  return h(
    "table",
    h("thead", h("tr", nodes(columns).map(header))),
    h(
      "tbody",
      rows.map((cells) => tableRow(columns, cells)),
    ),
  );
}

export function facts(className, values) {
  const entries = Object.entries(values).map(([name, value]) =>
    h("div", h("dt", name), h("dd", value)),
  );
  return h(`dl.${className}`, entries);
}

export function download(name, blob) {
  const url = URL.createObjectURL(blob);
  h("a", { href: url, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(url), DOWNLOAD_MS);
}
