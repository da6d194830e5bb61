package servercmd

import (
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
)

// isGrowingFromSingleNode reports whether a cluster that began as a single-node store, and needs three nodes
// to keep three replicas, has been joined by at least one more node.
func isGrowingFromSingleNode(s statusapi.Status) bool {
	return s.Cluster != nil && s.Cluster.NodesMissing != nil && *s.Cluster.NodesMissing < 2
}

// growthAdvice describes the state of a single-node store that is growing to three replicas, and the
// operator's next step.
func growthAdvice(c *diagnosis.ClusterStatus) string {
	if c.KeyMissing {
		return "The data stays at one replica because it is encrypted and a new node lacks the key. Next: " +
			"granary status"
	}
	if *c.NodesMissing > 0 {
		return "The data has one replica until a third node joins. Next: run granary join on that node, with an " +
			"unused token or a new one from granary node invite"
	}
	return "The data is now copied to three replicas, if each node has room for it. Next: granary status shows a " +
		"warning until that is done"
}
