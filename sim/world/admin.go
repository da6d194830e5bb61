package world

import (
	"context"
	"net/http"
	"net/http/httptest"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/route"
	"granary/core/node"
)

// ServeAdmin serves a request with the admin API of m's node. It runs the simulation until the handler returns.
func (w *World) ServeAdmin(m *Machine, resp http.ResponseWriter, r *http.Request) error {
	return w.Do(time.Minute, func(ctx context.Context) error { return w.serveAdminInTask(ctx, m, resp, r) })
}

// serveAdminInTask is like Admin, but is called from a task outside the cluster.
func (w *World) serveAdminInTask(ctx context.Context, m *Machine, resp http.ResponseWriter, r *http.Request) error {
	facts := w.processInfoOf(m)
	return w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
		config := admin.Config{ProcessInfo: facts, Ready: n.Ready, Audit: w.opts.Audit}
		n.Admin(config).WithoutAuth().ServeHTTP(resp, r.WithContext(ctx))
		return nil
	})
}

// AdminClient returns a client of the local admin socket of m's node. It must be used from tasks outside the cluster.
func (w *World) AdminClient(m *Machine) route.Client { return adminClient{w, m} }

type adminClient struct {
	w *World
	m *Machine
}

// Send implements admin.Client.
func (c adminClient) Send(r *http.Request) (*http.Response, error) {
	resp := httptest.NewRecorder()
	if err := c.w.serveAdminInTask(r.Context(), c.m, resp, r); err != nil {
		return nil, err
	}
	return resp.Result(), nil
}

// String implements admin.Client.
func (c adminClient) String() string { return c.m.Name }
