package route

import (
	"cmp"
	"net/http"
	"reflect"
	"slices"

	"granary/core/api/audit"
	"granary/core/lib/limit"
	"granary/core/rt"
)

// openBodyMax is the maximum size of the body of a request that needs no token, in bytes.
const openBodyMax = 8 << 10

// Router dispatches the requests of the admin API to the handlers of its subjects. It is safe for concurrent use.
type Router struct {
	env        rt.Env
	auth       *Authenticator
	audit      audit.Sink // nil if there is no audit log
	mux        *http.ServeMux
	operations map[string]*Description // by route pattern
}

// NewRouter returns a Router for the operations. Each operation is served by the handler whose type is the
// receiver of its method, and NewRouter panics if there is none. The audit log may be nil.
func NewRouter(env rt.Env, auth *Authenticator, log audit.Sink, operations []*Description, handlers ...any) *Router {
	router := &Router{
		env:        env,
		auth:       auth,
		audit:      log,
		mux:        http.NewServeMux(),
		operations: map[string]*Description{},
	}
	for _, d := range operations {
		i := slices.IndexFunc(handlers, func(h any) bool { return reflect.TypeOf(h) == d.handlerType })
		if i < 0 {
			rt.Break("admin: %s needs a handler of type %s", d.Pattern(), d.handlerType)
		}
		router.addRoute(d, func(w http.ResponseWriter, r *http.Request) {
			if e := router.refuseDuringRestore(d, r.Method); e != nil {
				router.denyRequest(w, r, e)
				return
			}
			if isForOperators := d.Scope >= ScopeRead && d.Scope <= ScopeAdmin; isForOperators {
				r = r.WithContext(limit.WithTrust(r.Context()))
			}
			serveFuncs[d](router, handlers[i], w, r)
		})
	}

	router.addRoute(&Description{Path: "/", Scope: ScopeMetrics}, func(w http.ResponseWriter, r *http.Request) {
		WriteJSON(w, nil, &Error{
			Status:  http.StatusNotFound,
			Code:    "no_such_path",
			Message: "no such endpoint: " + r.Method + " " + r.URL.Path,
		})
	})
	return router
}

// addRoute registers an HTTP handler together with the operation that it serves.
func (router *Router) addRoute(d *Description, f http.HandlerFunc) {
	router.operations[d.Pattern()] = d
	router.mux.HandleFunc(d.Pattern(), f)
}

// findOperation returns the operation that serves a request. A route without one requires the highest scope.
func (router *Router) findOperation(r *http.Request) *Description {
	_, pattern := router.mux.Handler(r)
	return cmp.Or(router.operations[pattern], &Description{Scope: ScopeAdmin})
}

// WithoutAuth returns a handler that serves all requests without a token, for listeners that only the node's
// owner can reach.
func (router *Router) WithoutAuth() http.Handler { return router.mux }

// WithTokenAuth returns a handler that requires a bearer token with the scope of the route. Programs on the same
// machine can read the metrics that name no bucket without a token.
func (router *Router) WithTokenAuth() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		d := router.findOperation(r)
		needed := d.Scope
		// The sign-in page also serves operators, and must still load.
		isSignInPage := needed == ScopeNone && r.Method == http.MethodGet
		if d.ForMembers && !isSignInPage {
			if err := router.auth.CheckRestored(); err != nil {
				router.denyRequest(w, r, &Error{
					Status:  http.StatusServiceUnavailable,
					Code:    "not_ready",
					Message: err.Error(),
					Hint:    "try again later",
				})
				return
			}
		}

		token, err := router.auth.authorize(r, needed)
		r = WithToken(r, token)
		if err != nil {
			router.denyRequest(w, r, router.errorFor(r, err))
			return
		}

		if needed == ScopeNone {
			r.Body = http.MaxBytesReader(w, r.Body, openBodyMax)
		} else if r.ContentLength != 0 {
			r.Body = router.auth.ReauthorizeOnRead(r, needed, r.Body)
		}
		router.mux.ServeHTTP(w, r)
	})
}

// errorFor converts an error for the sender of a request, who is an operator if they have any scope.
func (router *Router) errorFor(r *http.Request, err error) *Error {
	if HasScope(r, ScopeMetrics) {
		return ToError(err)
	}
	return ToPublicError(router.env, err)
}

// denyRequest records a rejected request in the audit log and writes the error response.
func (router *Router) denyRequest(w http.ResponseWriter, r *http.Request, e *Error) {
	AuditRequest(router.audit, r, TokenOf(r).Name != "", e)
	if e.Status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", "Bearer")
	}
	WriteJSON(w, nil, e)
}

// finishOperation records a JSON operation in the audit log and writes its response.
func (router *Router) finishOperation(w http.ResponseWriter, handler any, o Outcome) {
	if o.Err == nil {
		router.auditOperation(handler, o, nil)
		WriteJSON(w, o.Out, nil)
		return
	}

	o.Out = nil // a handler may return a partial result with its error
	e := router.errorFor(o.HTTP, o.Err)
	router.auditOperation(handler, o, e)
	if e.Status >= http.StatusInternalServerError && HasScope(o.HTTP, ScopeMetrics) {
		router.env.Warn("admin request failed", "method", o.HTTP.Method, "path", o.HTTP.URL.Path, "code", e.Code,
			"err", o.Err)
	}
	WriteJSON(w, nil, e)
}
