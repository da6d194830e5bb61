package route

import (
	"net/http"
	"slices"
)

// changeableDuringRestore lists the paths below /v1/ that a restore uses itself, or whose state it does not write.
var changeableDuringRestore = []string{"backup", "blocks", "clock", "contents", "gc", "init", "jobs", "join", "layout",
	"lost", "mail", "merge", "nodes", "scrub", "session", "sessions", "sign-in-links", "snapshots", "stop-permits",
	"upgrade", "verify"}

// refuseDuringRestore returns an error for a change that an unfinished restore would undo, at its end or when it is
// resumed.
func (router *Router) refuseDuringRestore(d *Description, method string) *Error {
	isRead := method == http.MethodGet || method == http.MethodHead || d.Scope == ScopeRead
	if isRead || slices.Contains(changeableDuringRestore, subjectOf(d.Path)) {
		return nil
	}
	err := router.auth.CheckRestored()
	if err == nil {
		return nil
	}
	e := ToError(err)
	e.Hint = "the restore would undo this change: repeat it once granary init --from has finished"
	return e
}
