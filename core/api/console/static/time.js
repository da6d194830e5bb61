// The one format of dates and times. The guests' page embeds this module; see shared.go.

// formatTime returns a time in the browser's time zone, such as 2026-01-31 12:00. The server's messages write dates in
// the same way.
export function formatTime(t, { seconds } = {}) {
  const date = new Date(t),
    local = new Date(date - date.getTimezoneOffset() * 60_000);
  return local.toISOString().slice(0, seconds ? 19 : 16).replace("T", " ");
}
