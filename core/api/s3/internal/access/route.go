package access

import (
	"slices"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/rt"
	"granary/core/store/identity"
)

// Handler serves an operation. It returns an error instead of sending it.
type Handler func(w *response.Writer, r *request.Request, a *Authorization) error

// Interceptor is called instead of the handler of an authorized request, and calls it as next.
type Interceptor func(w *response.Writer, r *request.Request, a *Authorization, next Handler) error

// Route connects an operation to its handler.
type Route struct {
	op      *operation.Operation
	handler Handler
	claim   func(*request.Request, *identity.Caller) bool // nil for the operation's ordinary route
}

// NewRoute returns the route for all requests of an operation that no other route claims.
func NewRoute(op *operation.Operation, handler Handler) Route { return Route{op: op, handler: handler} }

// NewEmptyRoute is NewRoute for an operation whose response has no body. If handler succeeds, the route responds with
// status and the headers that handler has set.
func NewEmptyRoute(op *operation.Operation, status int, handler Handler) Route {
	return NewRoute(op, func(w *response.Writer, r *request.Request, a *Authorization) error {
		if err := handler(w, r, a); err != nil {
			return err
		}
		return w.SendEmpty(status)
	})
}

// NewClaimingRoute returns a route for some requests of an operation. claim is called between authentication and
// authorization, with a nil caller for an anonymous request. If it accepts the request, it may change the keys that
// the request addresses, and those are then authorized.
func NewClaimingRoute(op *operation.Operation, claim func(*request.Request, *identity.Caller) bool,
	handler Handler) Route {
	return Route{op: op, handler: handler, claim: claim}
}

// routeIndex holds the routes of each operation. The ordinary route is the last.
type routeIndex map[*operation.Operation][]Route

// newRouteIndex indexes routes. It panics unless every implemented operation has exactly one ordinary route.
func newRouteIndex(routes []Route) routeIndex {
	index := make(routeIndex, len(routes))
	for _, route := range routes {
		if route.claim != nil {
			index[route.op] = slices.Insert(index[route.op], 0, route)
		} else {
			index[route.op] = append(index[route.op], route)
		}
	}

	for _, op := range operation.Implemented() {
		list := index[op]
		if i := slices.IndexFunc(list, func(r Route) bool { return r.claim == nil }); i < 0 || i != len(list)-1 {
			rt.Break("s3: the operation %s needs exactly one route: add it to Routes in its subject's package", op.Name)
		}
	}
	return index
}

// findHandler returns the handler for an authenticated request.
func (index routeIndex) findHandler(r *request.Request, who *identity.Caller) Handler {
	list := index[r.Op]
	return list[slices.IndexFunc(list, func(route Route) bool {
		return route.claim == nil ||
			route.claim(r, who)
	})].handler
}
