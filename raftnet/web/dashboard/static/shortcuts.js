// The keyboard shortcuts: "/" starts a search, Escape goes back, and a view may add its own.

const isInField = event => event.target.matches("input, textarea, select");

// Clears the search, leaves a field, or leaves the view.
function goBack(event, search, view) {
  if (event.target === search && search.value) {
    event.preventDefault();
    search.value = "";
    search.dispatchEvent(new Event("input"));
  } else if (isInField(event)) {
    event.target.blur();
  } else if (view.back) {
    location.hash = view.back;
  }
}

export function handleShortcut(event, view) {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  const search = document.getElementById("search");
  if (event.key === "/" && search && !isInField(event)) {
    event.preventDefault();
    search.focus();
    search.select();
  } else if (event.key === "Escape") {
    goBack(event, search, view);
  } else {
    view.keys?.[event.key]?.(event);
  }
}
