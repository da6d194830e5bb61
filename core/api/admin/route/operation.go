package route

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"granary/core/rt"
)

// The media types of responses.
const (
	MediaJSON      = "application/json"
	MediaJSONLines = "application/x-ndjson" // a stream with one JSON value per line
	MediaText      = "text/plain"
	MediaBinary    = "application/octet-stream"
	MediaAny       = "*/*" // the response of another protocol, which the admin API passes through
)

// Description describes an operation independently of its Go types, for the router and for documentation.
type Description struct {
	// Method is the HTTP method. It is empty if the operation accepts every method.
	Method string
	// Path has at most one {parameter}. A final slash also matches every path below it.
	Path  string
	Scope Scope
	// ForMembers is set if the members' listener serves the operation too.
	ForMembers bool
	// CatchesUp is set if the node must catch up with a quorum before it runs the handler. That is the default for
	// every method but GET; see ExemptFromCatchUp and RequireCatchUp.
	CatchesUp bool
	// ExemptsOperator is set by ExemptOperatorFromCatchUp.
	ExemptsOperator bool
	// NeedsOwnName is set if the path must not name its bucket by an alias.
	NeedsOwnName bool
	// Query lists the query parameters. Requests with any other parameter are rejected, unless Unparsed is set.
	Query []QueryParam
	// Body is the type of the JSON request body, or nil if there is none. BodyOptional allows an empty body.
	Body         reflect.Type
	BodyOptional bool
	// Unparsed is set if the handler receives the request as it was sent.
	Unparsed bool
	// Output is the type of a successful response or, for MediaJSONLines, of each of its lines.
	Output    reflect.Type
	MediaType string

	handlerType reflect.Type // the receiver of the method that serves the operation
}

// serveFuncs holds the function that serves each declared operation. It is not a field of Description, because every
// client would then reach the types of the whole server through Router, and compile their generic methods again.
var serveFuncs = map[*Description]func(router *Router, handler any, w http.ResponseWriter, r *http.Request){}

// Pattern returns the method and path in the syntax of http.ServeMux.
func (d *Description) Pattern() string { return strings.TrimSpace(d.Method + " " + d.Path) }

// descriptions holds every declared operation. It does not change after the package is initialized.
var descriptions []*Description

// Declared returns all declared operations, ordered by path and method. The caller must not modify them.
func Declared() []*Description {
	return slices.SortedFunc(slices.Values(descriptions), func(a, b *Description) int {
		return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Method, b.Method))
	})
}

// Operation is an operation that a client can call, with the input In and the output Out.
//
// Fields of In with the tags `query:"NAME" json:"-"` are query parameters (see [QueryParam]). If In has other
// fields, it is also sent as the JSON body.
type Operation[In, Out any] endpoint

// endpoint is an Operation without its types. Code that does not need them belongs here, because generic code is
// compiled once for each operation in each importing package.
type endpoint struct {
	description *Description
	path        string // with the escaped value in place of the parameter
	asksCatchUp bool   // see Operation.AfterCatchUp
}

// ResourceOperation is an operation whose path names a resource, such as a bucket or a node.
type ResourceOperation[In, Out any] struct{ description *Description }

// For returns the operation on the resource with the given name or ID.
func (o ResourceOperation[In, Out]) For(name string) Operation[In, Out] {
	return Operation[In, Out]{description: o.description, path: o.description.pathFor(name)}
}

// pathFor returns the path with name in place of its parameter.
func (d *Description) pathFor(name string) string {
	before, rest, _ := strings.Cut(d.Path, "{")
	_, after, _ := strings.Cut(rest, "}")
	segment := url.PathEscape(name)
	if name == "." || name == ".." { // the server would redirect to another operation's path
		segment = strings.Repeat("%2E", len(name))
	}
	return before + segment + after
}

// NoBody is the input of operations that have neither a body nor query parameters. Callers pass nil.
type NoBody *struct{}

// Unparsed is the input of raw operations that accept any query and body. Callers pass nil.
type Unparsed *struct{}

// OptionalBody marks input types for which the request body may be empty.
type OptionalBody interface{ BodyIsOptional() }

// JSON declares a JSON operation. The pattern is a method and a path without a parameter, and handle is a method
// expression of the subject's handler, H.
func JSON[H, In, Out any](scope Scope, pattern string,
	handle func(H, Request, In) (Out, error)) Operation[In, Out] {
	d := describe(reflect.TypeFor[In](), reflect.TypeFor[Out](), scope, pattern, MediaJSON, 0)
	bindJSON(d, handle)
	return Operation[In, Out]{description: d, path: d.Path}
}

// Resource declares a JSON operation whose path has one parameter.
func Resource[H, In, Out any](scope Scope, pattern string,
	handle func(H, Request, In) (Out, error)) ResourceOperation[In, Out] {
	d := describe(reflect.TypeFor[In](), reflect.TypeFor[Out](), scope, pattern, MediaJSON, 1)
	bindJSON(d, handle)
	return ResourceOperation[In, Out]{d}
}

// Raw declares an operation whose handler writes the response itself, such as a stream. It has no
// timeout. The query is decoded into In, but the body is left to the handler. An error is sent to the client and
// recorded in the audit log, so the handler may return one only before it writes. The handler records a
// successful request itself, if that belongs in the audit log.
func Raw[Out, H, In any](scope Scope, pattern, mediaType string,
	handle func(H, http.ResponseWriter, *http.Request, In) error) Operation[In, Out] {
	d := describe(reflect.TypeFor[In](), reflect.TypeFor[Out](), scope, pattern, mediaType, 0)
	if d.Body != nil {
		rt.Break("admin: raw operation %s has a JSON body", pattern)
	}

	d.handlerType = reflect.TypeFor[H]()
	serveFuncs[d] = func(router *Router, handler any, w http.ResponseWriter, r *http.Request) {
		var in In
		err := d.decodeQuery(r.URL.RawQuery, &in)
		if err == nil {
			err = router.catchUp(r.Context(), d, r, in)
		}
		if err == nil {
			err = router.resolveAlias(r.Context(), d, r)
		}
		if err == nil {
			err = handle(handler.(H), w, r, in)
		}
		if err != nil {
			router.denyRequest(w, r, router.errorFor(r, err))
		}
	}
	return Operation[In, Out]{description: d, path: d.Path}
}

// describe adds an operation to descriptions. It panics unless the path has the given number of parameters.
func describe(in, out reflect.Type, scope Scope, pattern, mediaType string, pathParams int) *Description {
	d := &Description{Path: pattern, Scope: scope, Output: out, MediaType: mediaType}
	if method, path, ok := strings.Cut(pattern, " "); ok {
		d.Method, d.Path = method, path
	}
	d.CatchesUp = d.Method != http.MethodGet
	if n := strings.Count(d.Path, "{"); n != pathParams {
		rt.Break("admin: %s has %d path parameters, want %d", pattern, n, pathParams)
	}

	switch in {
	case reflect.TypeFor[NoBody]():
	case reflect.TypeFor[Unparsed]():
		d.Unparsed = true
	default:
		var hasBody bool
		d.Query, hasBody = queryParamsOf(in)
		if hasBody {
			d.Body, d.BodyOptional = in, in.Implements(reflect.TypeFor[OptionalBody]())
		}
	}
	descriptions = append(descriptions, d)
	return d
}

// Request holds the HTTP request of an admin operation and a context with its deadline.
type Request struct {
	Ctx  context.Context
	HTTP *http.Request
}

// Per-request limits.
const (
	// BodyMax is the maximum size of a request body, in bytes.
	BodyMax = 1 << 20
	// requestTimeout limits the time spent on one operation.
	requestTimeout = 30 * time.Second
)

// TimeoutFunc derives a context with a timeout, like context.WithTimeout.
type TimeoutFunc func(context.Context, time.Duration) (context.Context, context.CancelFunc)

// EmptyResponse is the response of operations that return no data.
type EmptyResponse struct{}

// bindJSON makes d serve a JSON operation: it decodes the input, runs handle with a timeout, records the request
// in the audit log, and encodes the result.
func bindJSON[H, In, Out any](d *Description, handle func(H, Request, In) (Out, error)) {
	d.handlerType = reflect.TypeFor[H]()
	serveFuncs[d] = func(router *Router, handler any, w http.ResponseWriter, r *http.Request) {
		var in In
		var out Out
		err := router.runJSONOperation(d, r, &in, func(request Request) (err error) {
			out, err = handle(handler.(H), request, in)
			return err
		})
		router.finishOperation(w, handler, Outcome{HTTP: r, In: in, Out: out, Err: err})
	}
}

// runJSONOperation is the part of bindJSON that is compiled only once. in points to the input, which it decodes.
func (router *Router) runJSONOperation(d *Description, r *http.Request, in any, handle func(Request) error) error {
	return rt.Guard(router.env, "admin request", func() error {
		if err := cmp.Or(d.decodeBody(r, in), d.decodeQuery(r.URL.RawQuery, in)); err != nil {
			return err
		}

		// A change takes a dozen round trips, so it gets longer on a slow link. That does not apply if it has a token,
		// because the timeout is also the time for which it can outlast the token's revocation.
		withTimeout := router.env.WithTimeout
		if isLocalChange := r.Context().Value(tokenContextKey{}) == nil && r.Method != http.MethodGet; isLocalChange {
			withTimeout = router.auth.WithStretchedTimeout
		}
		ctx, cancel := withTimeout(r.Context(), requestTimeout)
		defer cancel()
		if err := router.catchUp(ctx, d, r, reflect.ValueOf(in).Elem().Interface()); err != nil {
			return err
		}
		if err := router.resolveAlias(ctx, d, r); err != nil {
			return err
		}
		return handle(Request{ctx, r})
	})
}
