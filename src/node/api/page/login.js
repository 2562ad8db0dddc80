// The page for a login. A link to the console would lose the view that the URL names, and a reload keeps it.

document.querySelector(".login .primary")?.addEventListener("click", (event) => {
  event.preventDefault();
  location.reload();
});
