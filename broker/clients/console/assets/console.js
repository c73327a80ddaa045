// Refreshes pages, opens actions in a dialog, and follows the live tail. Links and forms work without it.
// All markup comes from the console, which has escaped it.

import { adapt, moveFocus, toggleLocalTime } from "./reading.js";

const REFRESH_MS = 5000;
/** A refresh that takes longer marks the page as out of date. */
const LATE_MS = 20000;
const TAIL_MS = 1000;
const TYPING_MS = 200;
const TAIL_ROWS_MAX = 500;

const main = document.querySelector("main");
const dialog = document.querySelector("dialog");
const stale = document.querySelector(".stale");

/** @param {number} milliseconds */
const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** @param {Response} response */
const parse = async (response) => adapt(new DOMParser().parseFromString(await response.text(), "text/html"));

/**
 * Fetches a page. Returns null if the console does not answer. Reloads to show the login if the session has ended.
 * @param {string | URL} url
 * @param {RequestInit} [options]
 */
async function load(url, options) {
  const response = await fetch(url, options).catch(() => null);
  stale?.toggleAttribute("hidden", response !== null);
  if (response?.status === 401) location.reload();
  return response?.status === 401 ? null : response;
}

/**
 * Makes `old` equal to `fresh` with few changes, so that focus, selection and open details stay.
 * @param {Element} old
 * @param {Element} fresh
 */
function morph(old, fresh) {
  if (old.hasAttribute("data-keep") && fresh.hasAttribute("data-keep")) return;
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if ((name === "open" && old.id === fresh.id) || value === old.getAttribute(name)) continue;
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }

  const wanted = [...fresh.childNodes];
  wanted.forEach((node, index) => {
    const present = old.childNodes[index];
    if (!present) old.append(node);
    else if (present.nodeName !== node.nodeName) present.replaceWith(node);
    else if (present instanceof Element && node instanceof Element) morph(present, node);
    else if (present.nodeValue !== node.nodeValue) present.nodeValue = node.nodeValue;
  });
  while (old.childNodes.length > wanted.length) old.lastChild?.remove();
}

/**
 * Fetches a newer version of a page, and updates the notices of an outage. Returns null if the console does not answer.
 * @param {string | URL} url
 */
async function reload(url) {
  const late = setTimeout(() => stale?.removeAttribute("hidden"), LATE_MS);
  const response = await load(url, { headers: { "x-refresh": "1" }, signal: AbortSignal.timeout(3 * LATE_MS) });
  const page = response && (await parse(response).catch(() => null));
  clearTimeout(late);

  // The error page of a proxy has no such element.
  const [shown, outage] = [main?.querySelector(".outage"), page?.querySelector(".outage")];
  stale?.toggleAttribute("hidden", Boolean(outage));
  if (!page || !outage) return null;
  if (shown) morph(shown, /** @type {Element} */ (outage.cloneNode(true)));
  const time = page.querySelector(".stale time");
  if (time) stale?.querySelector("time")?.replaceWith(time);
  return page;
}

async function refresh() {
  const url = location.href;
  const fresh = (await reload(url))?.querySelector("main");
  if (main && fresh && url === location.href) morph(main, fresh);
}

async function keepFresh() {
  while (main?.hasAttribute("data-refresh")) {
    if (!document.hidden) await refresh();
    await pause(document.hidden ? TAIL_MS : REFRESH_MS);
  }
}

/**
 * Shows the form of an action in the dialog, or the error that prevents the action.
 * @param {Response} response
 */
async function showDialog(response) {
  const page = await parse(response);
  dialog?.replaceChildren(...(page.querySelector("main") ?? page.body).childNodes);
  dialog?.showModal();
  const field = dialog?.querySelector("[aria-invalid]") ?? dialog?.querySelector("input:not([type=hidden]), select");
  if (field instanceof HTMLElement) field.focus();
}

/** @param {HTMLFormElement} form */
const fieldsOf = (form) => new URLSearchParams([...new FormData(form)].map(([name, value]) => [name, `${value}`]));

/** @param {HTMLFormElement} form */
async function submit(form) {
  form.inert = true;
  const response = await load(form.action, { method: "POST", body: fieldsOf(form) });
  form.inert = false;
  if (response?.redirected) location.assign(response.url);
  else if (response) await showDialog(response);
}

/** @param {HTMLFormElement} form */
async function preview(form) {
  const previewed = () => {
    const fields = fieldsOf(form);
    ["password", "confirm", "shown", "pinned"].forEach((name) => fields.delete(name));
    fields.set("preview", "1");
    return fields;
  };
  const body = previewed();
  const response = await load(form.action, { method: "POST", body });
  const fresh = response && (await parse(response)).querySelector(".preview");
  if (fresh && `${body}` === `${previewed()}`) form.querySelector(".preview")?.replaceWith(fresh);
}

/**
 * Loads a record and shows it in its row.
 * @param {Element} row
 * @param {string} url
 */
async function showRecord(row, url) {
  const response = await load(url);
  const detail = response && (await parse(response)).querySelector(".detail, .failure");
  if (detail) row.lastElementChild?.replaceWith(detail);
}

/**
 * Appends pages of records until one has a match, or only unreadable partitions are left. A second click stops it.
 * @param {HTMLElement} link
 */
async function showMore(link) {
  if (!link.toggleAttribute("data-running")) return;
  link.textContent = "Stop";
  while (link.hasAttribute("data-running")) {
    const response = await load(link.getAttribute("href") ?? "");
    const page = response && (await parse(response));
    const [rows, next, progress] = [".rows", "[data-more]", ".progress"].map((part) => page?.querySelector(part));
    if (!rows || !progress) break;

    const hasMatches = rows.childElementCount > 0;
    const hasStalled = progress.textContent === document.querySelector(".progress")?.textContent;
    const hasFailed = hasStalled && page?.querySelector(".failure, .unread");
    document.querySelector(".rows")?.append(...rows.children);
    document.querySelector(".progress")?.replaceWith(progress);
    document.querySelectorAll("main > .notice, .records .empty").forEach((old) => old.remove());
    document.querySelector(".records")?.before(...(page?.querySelectorAll("main > .notice") ?? []));
    document.querySelector(".rows")?.after(...(page?.querySelectorAll(".records .empty") ?? []));
    if (next) link.setAttribute("href", next.getAttribute("href") ?? "");
    else link.remove();
    if (hasMatches || hasFailed || !next) break;
  }
  link.removeAttribute("data-running");
  link.textContent = "More";
}

/**
 * Copies a whole key or value. Browsers offer no clipboard without HTTPS, so there it only selects the preview.
 * @param {HTMLElement} button
 */
async function copyPart(button) {
  const response = navigator.clipboard && (await load(button.dataset.copyFrom ?? ""));
  if (response?.ok) {
    await navigator.clipboard.writeText(await response.text());
    button.textContent = "Copied";
    return;
  }
  let shown = button.closest("h3")?.nextElementSibling;
  while (shown && !shown.matches(".payload")) shown = shown.nextElementSibling;
  if (shown) getSelection()?.selectAllChildren(shown);
}

/** @param {HTMLElement} button */
async function follow(button) {
  const rows = document.querySelector(".rows");
  while (rows) {
    if (button.ariaPressed === "true" && !document.hidden) {
      const url = new URL(button.dataset.tail ?? "", location.href);
      url.searchParams.set("rest", button.dataset.rest ?? "");
      const fresh = (await reload(url))?.querySelector(".rows");
      if (fresh) {
        button.dataset.rest = fresh.getAttribute("data-rest") ?? "";
        rows.prepend(...fresh.children);
      }
      if (rows.childElementCount > TAIL_ROWS_MAX) document.querySelector("[data-more]")?.remove();
      while (rows.childElementCount > TAIL_ROWS_MAX) rows.lastElementChild?.remove();
    }
    await pause(TAIL_MS);
  }
}

document.addEventListener("click", async (event) => {
  if (!(event.target instanceof Element) || event.ctrlKey || event.metaKey || event.shiftKey) return;
  const target = event.target.closest("a, button");
  if (!(target instanceof HTMLElement)) return;
  const [href, row] = [target.getAttribute("href") ?? "", target.closest(".record")];

  if (target.matches("[data-dialog]")) {
    event.preventDefault();
    target.ariaBusy = "true";
    const response = await load(href);
    target.ariaBusy = null;
    if (response) await showDialog(response);
  } else if (target.matches("dialog [data-close]")) {
    event.preventDefault();
    dialog?.close();
  } else if (target.matches("[data-swap]") && row) {
    event.preventDefault();
    await showRecord(row, href);
  } else if (target.matches("[data-more]")) {
    event.preventDefault();
    await showMore(target);
  } else if (target.matches("[data-tail]")) {
    target.ariaPressed = `${target.ariaPressed !== "true"}`;
  } else if (target.matches("[data-by]")) {
    const url = new URL(location.href);
    url.searchParams.set("by", target.dataset.by ?? "");
    url.searchParams.delete("page");
    history.replaceState(null, "", url);
    await refresh();
  } else if (target.matches("[data-local]")) {
    toggleLocalTime();
  } else if (target.matches("[data-skip]")) {
    moveFocus(1);
  } else if (target.matches("[data-copy-from]")) {
    await copyPart(target);
  } else if (target.matches("[data-copy]") && target.previousElementSibling) {
    // Browsers offer no clipboard without HTTPS. The command is selected so that the user can copy it.
    getSelection()?.selectAllChildren(target.previousElementSibling);
    await navigator.clipboard?.writeText(target.previousElementSibling.textContent ?? "");
  }
});

document.addEventListener("submit", (event) => {
  if (!(event.target instanceof HTMLFormElement && event.target.matches("dialog form"))) return;
  event.preventDefault();
  submit(event.target);
});

let typing = 0;
document.addEventListener("input", ({ target }) => {
  const form = target instanceof Element && target.matches(":not([name=confirm])") && target.closest("form");
  if (!form) return;
  clearTimeout(typing);
  if (form.matches(".action")) {
    form.querySelector(".preview")?.setAttribute("aria-busy", "true");
    typing = setTimeout(() => preview(form), TYPING_MS);
  }
  if (form.matches("[data-filter]")) {
    const [fields, by] = [fieldsOf(form), new URLSearchParams(location.search).get("by")];
    if (by && !(target instanceof Element && target.matches("[name=sort]"))) fields.set("by", by);
    history.replaceState(null, "", `?${fields}`);
    typing = setTimeout(refresh, TYPING_MS);
  }
});

document.addEventListener(
  "toggle",
  ({ target }) => {
    const url = target instanceof HTMLDetailsElement && target.open && target.dataset.load;
    if (url) showRecord(target, url);
  },
  true,
);

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || dialog?.open || document.activeElement?.matches("input, textarea, select")) return;
  if (event.key === "j" || event.key === "k") moveFocus(event.key === "j" ? 1 : -1);
  if (event.key !== "/") return;
  const box = main?.querySelector("[name=q]") ?? document.querySelector("[name=q]");
  if (!(box instanceof HTMLInputElement)) return;
  event.preventDefault();
  box.select();
});

dialog?.addEventListener("close", () => dialog.open || dialog.replaceChildren());

// A reload must not report the last action again.
const here = new URL(location.href);
if (here.searchParams.has("done")) {
  here.searchParams.delete("done");
  history.replaceState(null, "", here);
}

adapt(document);
const [tail, more] = ["[data-tail]", ".rows:empty ~ .pager [data-more]"].map((part) => document.querySelector(part));
if (tail instanceof HTMLElement) follow(tail);
if (more instanceof HTMLElement) showMore(more);
keepFresh();
