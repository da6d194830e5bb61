package world

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"

	"granary/core/rt"
	"granary/sim/sched"
)

// K2VHTTPClient returns an HTTP client that sends K2V requests to machine i without network delay, for tests and
// measurements.
func (w *World) K2VHTTPClient(i int) *K2VHTTPClient { return &K2VHTTPClient{w, i} }

// ServeK2V is like ServeS3, for the K2V endpoint.
func (w *World) ServeK2V(i int) (*sched.Env, http.Handler, bool) {
	m := w.Machines[i]
	if m.Down() {
		return nil, nil, false
	}
	return m.Env, m.Node.K2V(), true
}

// K2VHTTPClient is a client.HTTPDoer that calls one machine's K2V handler directly. It must be used from
// tasks outside the
// cluster.
type K2VHTTPClient struct {
	w *World
	i int
}

// Do runs the request in a task of the machine's node and waits for the complete response. It fails if the
// machine is down, or if the handler aborts the response.
func (c *K2VHTTPClient) Do(req *http.Request) (*http.Response, error) {
	m := c.w.Machines[c.i]
	if m.Down() {
		return nil, fmt.Errorf("machine %s is down", m.Name)
	}
	env, handler := m.Env, m.Node.K2V()
	r := req.Clone(env.Background())
	r.RequestURI = r.URL.RequestURI()
	done := rt.NewFuture[*http.Response](c.w.Env)
	env.Go("k2v", func() {
		defer func() {
			if v := recover(); v == http.ErrAbortHandler {
				done.Set(nil, io.ErrUnexpectedEOF)
			} else if v != nil {
				panic(v)
			}
		}()
		rec := httptest.NewRecorder()
		handler.ServeHTTP(rec, r)
		done.Set(rec.Result(), nil)
	})
	return done.Get(req.Context())
}
