package cli

import "granary/core/api/admin"

type reclaimCmd struct {
	Now bool `required:"" help:"Free the space within minutes instead of hours."`
	Yes bool `help:"Confirm that uploads and downloads longer than a minute fail during the reclaim."`
}

// Run has the cluster free the space of replaced and deleted data.
func (c reclaimCmd) Run(a *app) error {
	if err := a.ask("POST", "/v1/reclaim", admin.ReclaimNow{Yes: c.Yes}, nil); err != nil {
		return err
	}
	return a.print(admin.Done{}, func() {
		a.printf("the space will be freed in about five minutes: see granary status\n")
	})
}
