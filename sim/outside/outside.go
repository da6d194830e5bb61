// Package outside simulates HTTP servers external to the cluster, such as webhooks and other object stores.
//
// This package is not public API, and may change at any time.
package outside

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"time"

	"granary/core/rt"
	"granary/core/rt/outbound"
)

// oneWayDelay is the latency between a node and an external server, in each direction.
const oneWayDelay = 20 * time.Millisecond

// Servers maps URL hosts to their handlers. A handler that panics with http.ErrAbortHandler breaks the
// connection; its side effects up to that point remain.
type Servers map[string]http.Handler

// ErrBroken means that the connection to a server broke.
var ErrBroken = errors.New("the connection broke")

// Client returns an HTTP client for a node. Handlers run in the calling task.
func (s Servers) Client(env rt.Env) outbound.Client { return client{s, env} }

type client struct {
	servers Servers
	env     rt.Env
}

// Do calls the handler registered for the URL's host, with a delay of oneWayDelay before and after. It fails
// if there is no such handler.
func (c client) Do(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	ctx := r.Context()
	if err := c.env.Sleep(ctx, oneWayDelay); err != nil {
		return nil, err
	}
	server := c.servers[r.URL.Host]
	if server == nil {
		return nil, fmt.Errorf("no server answers at %s", r.URL.Host)
	}
	resp, err := CallHandler(ctx, server, r)
	if err != nil {
		return nil, err
	}
	return resp, c.env.Sleep(ctx, oneWayDelay)
}

// CallHandler passes a client request to h in the calling task, with ctx as the request's context, and returns the
// response.
//
// Errors: ErrBroken.
func CallHandler(ctx context.Context, h http.Handler, r *http.Request) (resp *http.Response, err error) {
	in := r.Clone(ctx) // convert to a server-side request
	in.RequestURI, in.RemoteAddr = r.URL.RequestURI(), "192.0.2.1:1"
	in.Host = cmp.Or(in.Host, r.URL.Host)
	if in.Body == nil {
		in.Body = http.NoBody
	}
	defer func() {
		if v := recover(); v == http.ErrAbortHandler {
			err = ErrBroken
		} else if v != nil {
			panic(v)
		}
	}()
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, in)
	resp = rec.Result()
	for _, name := range slices.Sorted(maps.Keys(resp.Header)) { // real clients canonicalize header names
		values := resp.Header[name]
		delete(resp.Header, name)
		resp.Header[http.CanonicalHeaderKey(name)] = values
	}
	return resp, nil
}
