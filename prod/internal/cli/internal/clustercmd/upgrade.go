package clustercmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/prod/internal/cli/internal/app"
)

type upgradeFinishCmd struct{}

// Run finishes a rolling upgrade by raising the cluster's feature level, which enables the new version's
// features. Older versions can no longer start or join afterwards.
func (upgradeFinishCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.FinishUpgrade, nil, func(u clusterapi.UpgradeResult) {
		if u.From == u.To {
			a.Printf("No upgrade to finish: the cluster is already at feature level %d, the level of this "+
				"node's version.\n", u.To)
			return
		}
		a.Printf("Upgrade finished: raised the feature level from %d to %d. Older versions can no longer "+
			"start or join.\n", u.From, u.To)
	})
}
