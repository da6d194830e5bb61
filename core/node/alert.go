package node

import (
	"context"
	"sync"

	"granary/core/api/admin"
	"granary/core/service/alert"
	"granary/core/service/health"
)

// lazyStatus returns a function that creates an admin API when it is first called, because that needs all components
// of the node. Alerts and peers get their warnings from it.
func (n *Node) lazyStatus(c Config) func() *admin.Handler {
	var once sync.Once
	var handler *admin.Handler
	return func() *admin.Handler {
		once.Do(func() {
			handler = admin.New(n.adminComponents(), admin.Config{ProcessInfo: c.ProcessInfo, Ready: n.Ready})
		})
		return handler
	}
}

// createAlertWorker creates the worker that turns the warnings of the admin API's status into alerts.
func (n *Node) createAlertWorker(c Config, status func() *admin.Handler) {
	env := wallClockEnv{n.env, n.clock.Estimate}
	n.alerts = alert.New(alert.Config{
		Env:            env,
		KV:             c.KV,
		Files:          n.buckets.Cluster(),
		Members:        n.cluster,
		Endpoint:       n.endpoint,
		Group:          n.group,
		Sender:         c.AlertSender,
		NodeName:       c.Name,
		IsPaused:       n.pause.MayBeRehearsal,
		LocalWarnings:  func(ctx context.Context) (health.Warnings, error) { return status().LocalWarnings(ctx) },
		StatusWarnings: func(ctx context.Context) (health.Warnings, error) { return status().StatusWarnings(ctx) },
	})
}
