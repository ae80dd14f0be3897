// Whether the user may act. The server checks each request again.

const ROLES = ["read", "write", "admin", "root"]; // each includes the previous ones

// Returns why the actions of a section are disabled, or null if the user may use them.
export function restriction({read_only, login}, {role = "write"}) {
  if (read_only) return "This dashboard is read-only.";
  if (!login || ROLES.indexOf(login.role) >= ROLES.indexOf(role)) return null;
  return `Your token has the ${login.role} role. The actions here need the ${role} role.`;
}
