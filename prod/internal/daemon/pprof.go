package daemon

import (
	"net/http"
	"net/http/pprof"
	"runtime"
	"strings"
)

// Linking the profiler turns on Go's sampling of allocations. At the default of one sample per 512 KiB, that takes
// 1 % of the CPU time of a small GET. The runtime requires that the rate is set once, as early as possible.
func init() { runtime.MemProfileRate = 8 << 20 }

// withProfiles serves Go's runtime profiles at /debug/pprof/, and passes other requests to next. It is for the
// admin socket only: profiles reveal the node's internals, and collecting them slows the node down.
func withProfiles(next http.Handler) http.Handler {
	const prefix = "/debug/pprof/"
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name, ok := strings.CutPrefix(r.URL.Path, prefix); {
		case !ok:
			next.ServeHTTP(w, r)
		case name == "profile":
			pprof.Profile(w, r)
		case name == "trace":
			pprof.Trace(w, r)
		default:
			pprof.Index(w, r)
		}
	})
}
