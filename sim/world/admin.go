package world

import (
	"context"
	"net/http"
	"time"

	"granary/core/api/admin"
	"granary/core/node"
)

// Admin answers a request by the admin API of a machine's node. It runs the world meanwhile.
func (w *World) Admin(m *Machine, to http.ResponseWriter, r *http.Request) error {
	return w.Do(time.Minute, func(ctx context.Context) error { return w.admin(ctx, m, to, r) })
}

// admin is Admin for a task outside the cluster.
func (w *World) admin(ctx context.Context, m *Machine, to http.ResponseWriter, r *http.Request) error {
	facts := func(context.Context) admin.Facts {
		return admin.Facts{Version: "sim", Name: m.Name, Uptime: m.Env.Now(), S3Listen: m.Name,
			S3Region: Region, MetadataFsync: true, BlocksFsync: true}
	}
	return w.On(ctx, m, func(ctx context.Context, n *node.Node) error {
		n.Admin(admin.Config{Facts: facts, Ready: n.Ready}).Trusted().ServeHTTP(to, r.WithContext(ctx))
		return nil
	})
}
