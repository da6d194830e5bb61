package statuscmd

import (
	"cmp"
	"fmt"
	"strings"

	"granary/core/api/admin/statusapi"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// printLinks prints the measured rates and delays, and the bandwidth limits. It prints nothing if there are
// none.
func printLinks(a *app.App, s statusapi.Status) {
	u := s.Uplink
	if u.Capacity > 0 {
		a.Printf("uplink   %s measured, queueing delay %.0f ms\n", formatBitRate(u.Capacity), u.QueueDelayMillis)
	}

	printLimit(a, "upload", u.UploadLimit, u.UploadTimetable)
	printLimit(a, "download", u.DownloadLimit, u.DownloadTimetable)
	for _, n := range s.Nodes {
		var parts []string
		if l := n.Link; l.Rate > 0 {
			parts = append(parts, fmt.Sprintf("%s now, queueing delay %.0f ms", formatBitRate(l.Rate),
				l.QueueDelayMillis))
		}
		if n.Link.SaturatedRate > 0 {
			parts = append(parts, formatBitRate(n.Link.SaturatedRate)+" when saturated")
		}
		if len(parts) > 0 && !n.Removed {
			a.Printf("link     to %s: %s\n", cmp.Or(n.Name, display.ShortID(n.ID)), strings.Join(parts, "; "))
		}
	}
}

func printLimit(a *app.App, direction string, limit int64, timetable string) {
	now := "off"
	if limit > 0 {
		now = formatBitRate(limit)
	}
	if timetable != "" {
		a.Printf("limit    %s %s now, by the timetable %s\n", direction, now, timetable)
	} else if limit > 0 {
		a.Printf("limit    %s %s\n", direction, now)
	}
}

// formatBitRate formats bytes per second in the unit in which Internet connections are sold.
func formatBitRate(bytesPerSecond int64) string {
	return fmt.Sprintf("%.1f Mbit/s", float64(bytesPerSecond)*8/1e6)
}
