package cli

import (
	"errors"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/statusapi"
	"granary/prod/config"
	"granary/prod/daemon"
)

// convertDevStore turns a --dev store into the first node of a cluster, keeping its data.
func (c initCmd) convertDevStore(a *app, loaded *config.Loaded) error {
	if c.Replicas != 1 && c.Replicas != 3 || c.MinZones != 0 || c.Zones != 0 || c.Gateway || c.From != "" {
		return usageError{errors.New("the data directory holds a --dev store, which keeps its data and grows to " +
			"three replicas: omit --replicas, --zones, --min-zones, --gateway and --from, or choose another " +
			"directory with --data")}
	}
	a.fromDev = true
	return a.initOrJoinCluster(c.configFlags, nil, func(server *adminClient, o clusterapi.InitialRole) (
		s statusapi.Status, err error) {
		if err := admin.GetStatus.Call(a.ctx, server, statusapi.StatusQuery{}, &s); err != nil {
			return s, err
		}
		role := layoutapi.AssignRoleRequest{Node: s.Node.ID, Zone: o.Zone, Capacity: o.Capacity}
		if err := admin.StageRole.Call(a.ctx, server, role, nil); err != nil {
			return s, err
		}
		apply := layoutapi.ApplyRequest{Confirmation: layoutapi.Confirmation{Confirm: c.Confirm}}
		if err := admin.ApplyLayout.Call(a.ctx, server, apply, nil); err != nil {
			return s, errors.Join(err, admin.StageRevert.Call(a.ctx, server, layoutapi.RevertRequest{}, nil))
		}
		err = errors.Join(a.saveConfig(loaded), daemon.ConvertDevDataDir(loaded.Config.Data.Dir),
			admin.GetStatus.Call(a.ctx, server, statusapi.StatusQuery{}, &s))
		if err != nil {
			return s, err
		}
		s = a.awaitLayoutAndPrintMembership(server, s,
			"The --dev store is now the first node of a cluster. Its data and access key are kept.\n")
		return s, a.printJoinCommands(server, s, c.Replicas-1)
	})
}

// isGrowingFromSingleNode reports whether a cluster that began as a single-node store, and needs three nodes
// to keep three replicas, has been joined by at least one more node.
func isGrowingFromSingleNode(s statusapi.Status) bool {
	return s.Cluster != nil && s.Cluster.NodesMissing != nil && *s.Cluster.NodesMissing < 2
}

// growthAdvice describes the state of a single-node store that is growing to three replicas, and the
// operator's next step.
func growthAdvice(c *statusapi.ClusterStatus) string {
	if c.KeyMissing {
		return "The data stays at one replica because it is encrypted and a new node lacks the key. Next: " +
			"granary status"
	}
	if *c.NodesMissing > 0 {
		return "The data has one replica until a third node joins. Next: run granary join on that node, with an " +
			"unused token or a new one from granary node invite"
	}
	return "The data is now being copied to three replicas. Next: granary status shows a warning until that is done"
}
