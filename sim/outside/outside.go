// Package outside has the HTTP servers outside of a simulated cluster: webhooks and other stores.
package outside

import (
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

// delay is the time from a node to a server, and back.
const delay = 20 * time.Millisecond

// Servers are handlers by host, as URLs name it. A handler that panics with http.ErrAbortHandler breaks the
// connection. What it did until then stays.
type Servers map[string]http.Handler

// ErrBroken means that the connection to a server broke.
var ErrBroken = errors.New("the connection broke")

// Client returns the client of a node. Handlers run in the node's task.
func (s Servers) Client(env rt.Env) outbound.Client { return client{s, env} }

type client struct {
	servers Servers
	env     rt.Env
}

// Do implements outbound.Client.
func (c client) Do(r *http.Request) (*http.Response, error) {
	if r.Body != nil {
		defer r.Body.Close()
	}
	ctx := r.Context()
	if err := c.env.Sleep(ctx, delay); err != nil {
		return nil, err
	}
	server := c.servers[r.URL.Host]
	if server == nil {
		return nil, fmt.Errorf("no server answers at %s", r.URL.Host)
	}
	answer, err := Serve(ctx, server, r)
	if err != nil {
		return nil, err
	}
	return answer, c.env.Sleep(ctx, delay)
}

// Serve has a handler answer a client's request, in the caller's task. The handler's context is ctx.
//
// Errors: ErrBroken.
func Serve(ctx context.Context, h http.Handler, r *http.Request) (answer *http.Response, err error) {
	in := r.Clone(ctx) // as servers see it
	in.RequestURI, in.RemoteAddr = r.URL.RequestURI(), "192.0.2.1:1"
	if in.Host == "" {
		in.Host = r.URL.Host
	}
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
	answer = rec.Result()
	for _, name := range slices.Sorted(maps.Keys(answer.Header)) { // clients see canonical names
		values := answer.Header[name]
		delete(answer.Header, name)
		answer.Header[http.CanonicalHeaderKey(name)] = values
	}
	return answer, nil
}
