package cli

import (
	"time"

	"granary/core/api/admin/statusapi"
)

// printCopyBacklog prints the line of granary status about copies that are still being forwarded.
func (a *app) printCopyBacklog(b *statusapi.CopyBacklog) {
	if b == nil {
		return
	}
	a.printf("backlog %s (%s) on the way to the remaining replicas", formatCount(int(b.Blocks), "block"),
		formatSize(b.Bytes))
	if b.SecondsLeft > 0 {
		a.printf("; about %v left", time.Duration(b.SecondsLeft)*time.Second)
	}
	a.printf("\n")
}
