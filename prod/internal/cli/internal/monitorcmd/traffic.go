package monitorcmd

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"granary/core/api/admin"
	"granary/core/api/audit"
	"granary/prod/internal/cli/internal/accesscmd"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// Traffic is the command granary traffic.
type Traffic struct{}

// Run shows the node's request counts for each minute of the last hour.
func (Traffic) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.GetTraffic, nil, func(list []audit.MinuteStats) {
		t := a.NewTable("MINUTES AGO", "REQUESTS", "DENIED", "FAILED", "RECEIVED", "SENT")
		for i, m := range list {
			if m.Requests > 0 {
				t.AddRow(len(list)-1-i, m.Requests, m.Denied, m.Failed, display.Size(m.Received), display.Size(m.Sent))
			}
		}
		t.Flush("no requests to this node in the last hour")
	})
}

// DeniedRequests is the command granary denied-requests.
type DeniedRequests struct{}

// Run lists the latest denied requests. Client-supplied strings are quoted, so that they cannot inject
// terminal escape sequences.
func (DeniedRequests) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.ListDeniedRequests, nil, func(list []audit.DeniedRequest) {
		names := accesscmd.FetchKeyNames(a)
		t := a.NewTable("TIME", "CLIENT", "KEY", "VERIFIED", "RESPONSE", "REQUEST")
		for _, r := range list {
			if r.Bucket != "" {
				r.Operation += " " + r.Bucket + "/" + r.Object
			}
			t.AddRow(r.Time.UTC().Format(time.DateTime), r.From, strconv.Quote(cmp.Or(names[r.Key], r.Key)),
				display.YesNo(r.Verified), fmt.Sprint(r.Status, " ", r.Error), strconv.Quote(r.Operation))
		}
		t.Flush("no denied requests since this node started")
	})
}
