package cli

import "granary/core/api/admin"

type reclaimCmd struct {
	Now bool `required:"" help:"Free the space within minutes instead of hours."`
	Yes bool `help:"Confirm that uploads and downloads longer than a minute fail during the reclaim."`
}

// Run asks the cluster to free the space of overwritten and deleted data early.
func (c reclaimCmd) Run(a *app) error {
	return callAndPrintSuccess(a, admin.ReclaimSpace, admin.ReclaimRequest{Yes: c.Yes},
		"the space will be freed in about five minutes: see granary status\n")
}
