package clustercmd

import (
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/prod/internal/cli/internal/app"
)

type clockConfirmCmd struct {
	Date string `arg:"" help:"Today's date in UTC, as YYYY-MM-DD. Do not take it from this machine."`
}

// Run confirms that the cluster's clocks show the right date.
func (c clockConfirmCmd) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ConfirmDate, clusterapi.DateConfirmation{Date: c.Date},
		func(d clusterapi.ConfirmedDate) {
			a.Printf("Confirmed that it is %s UTC.\n", d.Time.UTC().Format(time.DateTime))
		})
}
