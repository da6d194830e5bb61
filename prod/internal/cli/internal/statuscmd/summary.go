package statuscmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/core/service/warning"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/mailcmd"
)

// printSummary prints the lines of granary status without --details: those that an owner always needs, and those
// about work that is in progress.
func printSummary(a *app.App, s statusapi.Status) {
	if !IsSingleNode(s) {
		PrintFaultTolerance(a, s.FaultTolerance)
	}
	if s.Integrity != nil && s.Integrity.Degraded > 0 {
		a.Printf("replicas %s\n", s.Integrity.Text)
	}
	if s.Cluster != nil {
		printMigration(a, s.Cluster.Migration)
	}
	printCopyBacklog(a, s.Backlog)

	printSpaceSummary(a, s)
	if s.Backup != nil {
		a.Printf("backup   %s\n", summarizeBackup(s.Backup))
	}
	if s.Integrity != nil {
		printVerification(a, s)
	}
	printAlerts(a, s)
	printEndpoint(a, s)
	if len(s.Mail) > 0 {
		a.Printf("mail     %s\n", mailcmd.FormatMailListeners(s.Mail))
	}

	for _, w := range s.Warnings {
		if w.PartOf == "" && w.Severity == warning.Note && !w.Acknowledged {
			a.Printf("note     %s; see granary status --details\n", w.Title)
		}
	}
}

// printSpaceSummary prints the stored data and the free space in one line.
func printSpaceSummary(a *app.App, s statusapi.Status) {
	var parts []string
	if stored := s.Stored; stored != nil && stored.Usage != nil {
		parts = append(parts, fmt.Sprintf("%s in %s", display.Size(stored.Bytes+stored.ItemBytes),
			display.Count(int(stored.Objects), "object")))
		if stored.Items > 0 {
			parts[0] += " and " + display.Count(int(stored.Items), "K2V item")
		}
	} else if stored != nil {
		parts = append(parts, "unknown ("+stored.Error+")")
	}

	if space := s.Space; space != nil && space.Free == 0 {
		parts = append(parts, "no room for more")
	} else if space != nil {
		parts = append(parts, fmt.Sprintf("room for %s%s more", display.Choose(space.Estimated, "about ", ""),
			display.Size(space.Free)))
		if space.CodedUsable > 0 {
			parts[len(parts)-1] += fmt.Sprintf(", or %s with erasure coding", display.Size(space.CodedFree))
		}
		if space.DaysLeft > 0 {
			parts = append(parts, "full within "+display.Count(space.DaysLeft, "day"))
		}
	}
	if len(parts) > 0 {
		a.Printf("stored   %s\n", strings.Join(parts, "; "))
	}
}

// summarizeBackup describes the last complete backup, without the schedule of its verification. Failures have warnings.
func summarizeBackup(b *diagnosis.BackupSummary) string {
	if b.Destination == "" {
		return b.Text
	}
	text := fmt.Sprintf("completed %s UTC, to %s", display.Time(b.LastComplete), b.Destination)
	if b.Node != "" {
		text += " on " + b.Node
	}
	for _, destination := range b.Running {
		text += "; running to " + destination
	}
	return text
}

// printVerification prints the result of the last verification, unless the health contradicts it.
func printVerification(a *app.App, s statusapi.Status) {
	isUnreadable := s.Health.Verdict == diagnosis.DataLost || s.Health.Verdict == diagnosis.DataUnavailable
	if isUnreadable && s.Integrity.Last != nil && len(s.Integrity.Unresolved) == 0 {
		a.Printf("verified not since data became unreadable\n")
		return
	}
	a.Printf("verified %s\n", s.Integrity.Verified)
}

// printAlerts prints who is notified of new warnings, if the node has said so.
func printAlerts(a *app.App, s statusapi.Status) {
	switch {
	case s.Dev || s.Backup == nil || s.AlertDestinations == nil: // there is no cluster with a layout to watch
	case len(s.AlertDestinations) == 0:
		a.Printf("alerts   nobody is notified of warnings; see granary alert --help\n")
	default:
		// Only a delivery proves that a destination works, so the line does not claim that.
		names := slices.Clone(s.AlertDestinations)
		for _, w := range s.Warnings {
			if i := slices.Index(names, w.Subject); i >= 0 && w.Kind == warning.AlertsUndelivered {
				names[i] += " (failing)"
			}
		}
		a.Printf("alerts   configured for %s\n", strings.Join(names, ", "))
	}
}

// printIncompleteNodes names the nodes whose warnings may be missing.
func printIncompleteNodes(a *app.App, nodes []diagnosis.Node) {
	var names []string
	for _, n := range nodes {
		if n.WarningsIncomplete {
			names = append(names, cmp.Or(n.Name, display.ShortID(n.ID)))
		}
	}
	if len(names) > 0 {
		a.Printf("note     the warnings of %s have not arrived in time, so some may be missing\n",
			strings.Join(names, ", "))
	}
}

// printLeavingNodes prints the removals that the cluster has yet to finish.
func printLeavingNodes(a *app.App, s statusapi.Status) {
	for _, n := range s.Nodes {
		if !n.Leaving {
			continue
		}
		wait := "the other nodes have all of its data"
		if n.Capacity > 0 && s.Cluster.Migration == nil {
			wait = "the staged layout is applied: see granary layout plan"
		}
		a.Printf("leaving  %s is being removed, but remains a trusted member until %s\n",
			cmp.Or(n.Name, display.ShortID(n.ID)), wait)
	}
}

// printMigration prints how much of a layout migration is left, if one is running.
func printMigration(a *app.App, m *diagnosis.MigrationProgress) {
	if m == nil {
		return
	}
	a.Printf("layout   migrating from version %d to %d: ", m.From, m.To)
	if m.BytesLeft > 0 {
		a.Printf("%s of about %s left to copy", display.Size(m.BytesLeft), display.Size(m.Bytes))
		if m.SecondsLeft > 0 {
			a.Printf(", in about %s", formatTimeLeft(m.SecondsLeft))
		}
		a.Printf("\n")
		return
	}

	waiting := slices.Concat(m.Syncing, m.Transferring, m.Fencing)
	slices.Sort(waiting)
	switch {
	case len(m.Syncing) > 0:
		a.Printf("waiting for %s to finish copying\n", strings.Join(m.Syncing, ", "))
	case len(waiting) > 0:
		a.Printf("all data is copied; waiting for %s to switch over\n", strings.Join(slices.Compact(waiting), ", "))
	default:
		a.Printf("finishing\n")
	}
}

// formatTimeLeft rounds an estimate up to a unit that does not suggest more precision than it has.
func formatTimeLeft(seconds int64) string {
	const (
		minute = 60
		hour   = 60 * 60
		day    = 24 * 60 * 60
	)
	switch {
	case seconds >= 2*day:
		return display.Count(int((seconds+day-1)/day), "day")
	case seconds >= 2*hour:
		return display.Count(int((seconds+hour-1)/hour), "hour")
	}
	return display.Count(int((seconds+minute-1)/minute), "minute")
}

// summarizeNodes returns the table of the current members, with only the columns that have something to say.
func summarizeNodes(list []diagnosis.Node) [][]string {
	list = slices.DeleteFunc(slices.Clone(list), func(n diagnosis.Node) bool { return n.Removed })
	rows := formatNodeRows(list)
	dropColumn(rows, "PARTITIONS")

	versions, isRelayed := map[string]bool{}, false
	for _, n := range list {
		versions[n.Version] = true
		isRelayed = isRelayed || n.Relay != ""
	}
	delete(versions, "")
	if len(versions) <= 1 {
		dropColumn(rows, "VERSION")
	}
	if !isRelayed { // that column names the relay
		dropColumn(rows, "RTT")
	}
	return rows
}
