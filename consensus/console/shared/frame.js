// The controls in the header of every page.

import { fill, h } from "./dom.js";

/** Connects the choice of the theme and the skip link, and lists `pages` in the navigation. */
export function setUpHeader(pages) {
  const theme = document.getElementById("theme");
  document.documentElement.dataset.theme = theme.value = localStorage.getItem("theme") ?? "auto";
  theme.onchange = () => {
    document.documentElement.dataset.theme = theme.value;
    localStorage.setItem("theme", theme.value);
  };
  document.getElementById("skip").onclick = () => document.querySelector("main").focus();
  fill(
    document.querySelector("nav"),
    Array.from(pages, ([name, { title }]) => h("a", { href: `#${name}` }, title)),
  );
}

/** Returns the name of the page in the address, or else of the first page, and its parameters. */
export function addressedPage(pages) {
  const [, wanted, query] = location.hash.match(/^#?([^?]*)(.*)/);
  return [pages.has(wanted) ? wanted : pages.keys().next().value, new URLSearchParams(query)];
}

export function markPage(name, title) {
  document.title = title;
  for (const link of document.querySelector("header nav").children)
    link.ariaCurrent = link.hash === `#${name}` ? "page" : null;
}
