package statuscmd

import (
	"time"

	"granary/core/service/diagnosis"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// printCopyBacklog prints the line of granary status about copies that are still being forwarded.
func printCopyBacklog(a *app.App, b *diagnosis.CopyBacklog) {
	if b == nil {
		return
	}
	a.Printf("backlog  %s (%s) on the way to the remaining replicas", display.Count(int(b.Blocks), "block"),
		display.Size(b.Bytes))
	if b.SecondsLeft > 0 {
		a.Printf("; about %v left", time.Duration(b.SecondsLeft)*time.Second)
	}
	a.Printf("\n")
}
