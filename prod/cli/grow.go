package cli

import (
	"errors"

	"granary/core/api/admin"
	"granary/prod/config"
	"granary/prod/daemon"
)

// fromDev makes a --dev store the first node of a cluster.
func (c initCmd) fromDev(a *app, loaded *config.Loaded) error {
	if c.Replicas != 1 && c.Replicas != 3 || c.MinZones != 0 || c.Zones != 0 || c.Gateway || c.From != "" {
		return usageError{errors.New("the data folder holds a --dev store, which keeps its data and grows " +
			"to three replicas: leave out --replicas, --zones, --min-zones, --gateway and --from, or " +
			"choose another folder with --data")}
	}
	a.fromDev = true
	return a.member(c.settings, nil, func(server *client, o admin.Offer) (s admin.Status, err error) {
		if err := server.call(a.ctx, "GET", "/v1/status", nil, &s); err != nil {
			return s, err
		}
		role := admin.Assign{Node: s.Node.ID, Zone: o.Zone, Capacity: o.Capacity}
		if err := server.call(a.ctx, "POST", "/v1/layout/assign", role, nil); err != nil {
			return s, err
		}
		if err := server.call(a.ctx, "POST", "/v1/layout/apply", nil, nil); err != nil {
			return s, errors.Join(err, server.call(a.ctx, "POST", "/v1/layout/revert", nil, nil))
		}
		err = errors.Join(a.keep(loaded), daemon.LeaveDev(loaded.Config.Data.Folder),
			server.call(a.ctx, "GET", "/v1/status", nil, &s))
		if err != nil {
			return s, err
		}
		s = a.greet(server, s,
			"The --dev store is now the first node of a cluster, with its data and its access key.\n")
		return s, a.invite(server, s, c.Replicas-1)
	})
}

// grows reports whether nodes have joined a store of one node.
func grows(s admin.Status) bool {
	return s.Cluster != nil && s.Cluster.NodesMissing != nil && *s.Cluster.NodesMissing < 2
}

// growth says what comes next in such a store.
func growth(c *admin.Cloud) string {
	if c.KeyMissing {
		return "The data keeps one copy: it is encrypted, and a new node has no key. Next: granary status"
	}
	if *c.NodesMissing > 0 {
		return "The data has one copy until a third node joins. Next: granary join on it, with an " +
			"unused token, or one of granary node invite"
	}
	return "The data gets three copies now. Next: granary status warns until it has them"
}
