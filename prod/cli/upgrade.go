package cli

import "granary/core/api/admin"

type upgradeFinishCmd struct{}

// Run raises the feature level of the cluster.
func (upgradeFinishCmd) Run(a *app) error {
	var u admin.Upgraded
	if err := a.ask("POST", "/v1/upgrade/finish", nil, &u); err != nil {
		return err
	}
	return a.print(u, func() {
		if u.From == u.To {
			a.printf("Nothing to finish: the cluster has feature level %d, as this node's version.\n", u.To)
			return
		}
		a.printf("The upgrade is finished: the feature level rose from %d to %d. Older versions do not "+
			"start or join any more.\n", u.From, u.To)
	})
}
