// Where the viewer is in a view. The browser's history keeps it, so that Back returns to the same rows.

/** @param {{scrollY?: number, rows?: number}} part */
function keepInHistory(part) {
  history.replaceState({ ...history.state, ...part }, "");
}

/** Scrolls to where the viewer has left this view, and notes the position from now on. Returns whether there was one. @param {AbortSignal} viewSignal */
export function resumeScrolling(viewSignal) {
  /** @type {number | undefined} */
  const leftAt = history.state?.scrollY;
  if (leftAt !== undefined) {
    scrollTo(0, leftAt);
  }
  for (const event of ["scrollend", "click"]) {
    addEventListener(event, () => keepInHistory({ scrollY }), { signal: viewSignal });
  }
  return leftAt !== undefined;
}

/** The number of rows that a list shows. @param {number} step The number before Show more. @returns {number} */
export function rowsWanted(step) {
  return history.state?.rows ?? step;
}

/** @param {number} step */
export function wantMoreRows(step) {
  keepInHistory({ rows: rowsWanted(step) + step });
}
