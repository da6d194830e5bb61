package cli

import (
	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
)

type gcCmd struct {
	Now bool `required:"" help:"Free the space within minutes instead of hours."`
	Yes bool `help:"Confirm that uploads and downloads longer than a minute fail in the meantime."`
}

// Run asks the cluster to free the space of overwritten and deleted data early.
func (c gcCmd) Run(a *app) error {
	return callAndPrintSuccess(a, admin.ExpediteGC, repairapi.ExpediteGCRequest{Yes: c.Yes},
		"the space will be freed in about five minutes: see granary status\n")
}
