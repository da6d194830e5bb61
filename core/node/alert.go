package node

import "granary/core/service/alert"

// createAlertWorker creates the worker that turns the warnings of the diagnosis into alerts.
func (n *Node) createAlertWorker(c Config) {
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
		LocalWarnings:  n.diagnosis.LocalWarnings,
		StatusWarnings: n.diagnosis.StatusWarnings,
	})
}
