// How a page is read: sorted tables, local time, and keys that move through the rows.

const LOCAL_TIME = "milena-local-time";
/** @type {Record<string, number>} */
const UNITS = {
  ...{ k: 1e3, M: 1e6, G: 1e9, T: 1e12, kB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12, PB: 1e15, EB: 1e18 },
  ...{ µs: 1e-3, ms: 1, s: 1e3, min: 6e4, h: 3.6e6, d: 8.64e7 },
};
const FIGURE = /^(-?[\d,.]+) ?(min|ms|µs|[kMGTPE]B?|[shd])?/;
const collator = new Intl.Collator("en", { numeric: true });

/**
 * Returns the number or the text by which a cell is sorted, or null if its value is unknown.
 * @param {Element | undefined} cell
 */
function sortKey(cell) {
  const text = cell?.textContent?.trim() ?? "";
  if (!cell?.matches(".number") && !/^[\d.]+ \S+ ago/.test(text)) return ["", "–"].includes(text) ? null : text;
  const [, digits, unit = ""] = FIGURE.exec(text) ?? [];
  return digits === undefined ? null : Number(digits.replaceAll(",", "")) * (UNITS[unit] ?? 1);
}

/**
 * Sorts the table of this header. Unknown values come last.
 * @param {HTMLTableCellElement} header
 * @param {number} direction
 */
function sortBy(header, direction) {
  const body = header.closest("table")?.tBodies[0];
  const rows = [...(body?.rows ?? [])].map((row) => ({ row, key: sortKey(row.cells[header.cellIndex]) }));
  rows.sort(({ key: one }, { key: other }) => {
    if (one === null || other === null) return Number(one === null) - Number(other === null);
    const areNumbers = typeof one === "number" && typeof other === "number";
    return direction * (areNumbers ? one - other : collator.compare(`${one}`, `${other}`));
  });
  body?.append(...rows.map(({ row }) => row));
  header.setAttribute("aria-sort", direction > 0 ? "ascending" : "descending");
}

/** @param {Document} page */
function showLocalTime(page) {
  for (const time of page.querySelectorAll("time")) {
    const moment = new Date(Number(time.title));
    const local = new Date(moment.getTime() - moment.getTimezoneOffset() * 60000).toISOString().replace("T", " ");
    time.textContent = time.textContent?.includes("-") ? local.slice(0, -1) : local.slice(-13, -5);
  }
  for (const label of page.querySelectorAll(".zone, th button")) {
    label.textContent = label.textContent?.replace("UTC", "local") ?? "";
  }
  page.querySelector("[data-local]")?.setAttribute("aria-pressed", "true");
}

/**
 * Applies the reader's choices to a page of the console. The parameter `by` names a column, with a minus for the reverse order.
 * @param {Document} page
 */
export function adapt(page) {
  const by = new URLSearchParams(location.search).get("by") ?? "";
  for (const header of page.querySelectorAll("main > .card > .scroll th")) {
    const name = header.textContent;
    if (!name || !(header instanceof HTMLTableCellElement)) continue;
    const button = Object.assign(page.createElement("button"), { type: "button", textContent: name });
    const reverses = by === name || (by !== `-${name}` && header.matches(".number"));
    button.dataset.by = reverses ? `-${name}` : name;
    header.replaceChildren(button);
    if (by.replace(/^-/, "") === name) sortBy(header, by === name ? 1 : -1);
  }
  if (localStorage.getItem(LOCAL_TIME)) showLocalTime(page);
  return page;
}

export function toggleLocalTime() {
  if (localStorage.getItem(LOCAL_TIME)) localStorage.removeItem(LOCAL_TIME);
  else localStorage.setItem(LOCAL_TIME, "1");
  location.reload();
}

/**
 * Moves the focus to the next or the previous row, or to the first one.
 * @param {number} step
 */
export function moveFocus(step) {
  const records = [...document.querySelectorAll(".record > summary")];
  const rows = records.length > 0 ? records : [...document.querySelectorAll("main td:first-child > a")];
  const here = rows.findIndex((row) => row.closest(".record, tr")?.contains(document.activeElement));
  const next = rows[here < 0 ? 0 : here + step] ?? (here < 0 && document.querySelector("main a, main button"));
  if (next instanceof HTMLElement) next.focus();
}
