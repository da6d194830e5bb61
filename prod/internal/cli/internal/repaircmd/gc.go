package repaircmd

import (
	"granary/core/api/admin"
	"granary/core/api/admin/repairapi"
	"granary/prod/internal/cli/internal/app"
)

// GC is the command granary gc.
type GC struct {
	Now bool `required:"" help:"Free the space within minutes instead of hours."`
	Yes bool `help:"Confirm that uploads and downloads longer than a minute fail in the meantime."`
}

// Run asks the cluster to free the space of overwritten and deleted data early.
func (c GC) Run(a *app.App) error {
	return app.CallAndPrintSuccess(a, admin.ExpediteGC, repairapi.ExpediteGCRequest{Yes: c.Yes},
		"the space will be freed in about five minutes, unless a node has a recovery hold: see granary status\n")
}
