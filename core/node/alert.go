package node

import (
	"context"
	"sync"

	"granary/core/api/admin"
	"granary/core/service/alert"
	"granary/core/service/health"
)

// createAlertWorker creates the worker that turns the warnings of the admin API's status into alerts.
func (n *Node) createAlertWorker(c Config) {
	var once sync.Once
	var handler *admin.Handler
	status := func() *admin.Handler {
		once.Do(func() {
			handler = admin.New(n.adminComponents(), admin.Config{ProcessInfo: c.ProcessInfo, Ready: n.Ready})
		})
		return handler
	}
	env := wallClockEnv{n.env, n.clock.Estimate}
	n.alerts = alert.New(alert.Config{Env: env, KV: c.KV, Files: n.buckets.Cluster(), Members: n.cluster,
		Endpoint: n.endpoint, Group: n.group, Sender: c.AlertSender, NodeName: c.Name, IsPaused: n.pause.MayBeRehearsal,
		LocalWarnings:  func(ctx context.Context) (health.Warnings, error) { return status().LocalWarnings(ctx) },
		StatusWarnings: func(ctx context.Context) (health.Warnings, error) { return status().StatusWarnings(ctx) }})
}
