// An administrator's buttons in the table of nodes. The node marks the cells that get one: see `offer` in status/page.rs.

const OFFERS = {
  transfer: {
    label: "Make leader",
    method: "POST",
    path: "/v1/cluster/leader?to=",
    success: "is now the leader",
    failure: "transferred",
  },
  remove: { label: "Remove", method: "DELETE", path: "/v1/cluster/members/", success: "was removed", failure: "removed" },
};

/** A change is in progress, so further clicks are ignored. */
let isChanging = false;

function addButtons(page) {
  if (!isAdministrator) return;
  for (const cell of page.querySelectorAll("[data-offer]:not(:has(button))")) {
    const { label } = OFFERS[cell.dataset.offer];
    cell.append(" ", make("button", { type: "button", ariaLabel: `${label}: ${cell.dataset.node}` }, label));
  }
}

/** Returns the outcome in words. */
async function change({ offer, node, question }) {
  const { method, path, success, failure } = OFFERS[offer];
  // The question may have been open for long, and the node may be back.
  await refreshStatus();
  const isOffered = [...document.querySelectorAll("[data-offer]")].some((cell) => cell.dataset.question === question);
  if (!isOffered) return `Not ${failure}: the cluster has changed in the meantime; check the state of ${node}.`;
  const refusal = await refusalOf(path + encodeURIComponent(node), { method });
  await refreshStatus();
  return refusal ? `${isRefused(refusal) ? "Not" : "Possibly"} ${failure}: ${refusal.message}` : `${node} ${success}.`;
}

byId("cluster").addEventListener("click", async ({ target }) => {
  const offer = target.closest("button")?.parentElement.dataset;
  if (!offer || isChanging || !confirm(offer.question)) return;
  isChanging = true;
  byId("outcome").textContent = "Waiting for the cluster …";
  // The button is about to go, and the focus would be lost with it.
  byId("outcome").focus();
  byId("outcome").textContent = await change(offer);
  isChanging = false;
});
addButtons(document);
