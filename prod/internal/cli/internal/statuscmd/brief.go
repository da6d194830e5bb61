package statuscmd

import (
	"regexp"
	"slices"
	"strings"

	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/core/service/health"
	"granary/prod/internal/cli/internal/app"
)

// The status of a cluster with several faults fits on a screen of this size. The size is fixed, so that a pipe gets
// the same text as a terminal.
const (
	screenLines   = 25
	screenColumns = 120
)

// replicaErrors matches the end of a quorum error, which lists the error of each node.
var replicaErrors = regexp.MustCompile(`(?s)(\d answered).*`)

// omitConnectionErrors removes the texts that only granary status --details shows.
func omitConnectionErrors(s *statusapi.Status) {
	s.NotReadyReason = replicaErrors.ReplaceAllString(s.NotReadyReason, "$1")
	if s.Stored != nil {
		s.Stored.Error = replicaErrors.ReplaceAllString(s.Stored.Error, "$1")
	}
	for i, w := range s.Warnings {
		if n := slices.IndexFunc(s.Nodes, func(n diagnosis.Node) bool { return n.ID == w.Subject }); n >= 0 {
			quotation := diagnosis.OfflineReason(s.Nodes[n].ConnectionError)
			s.Warnings[i].Cause = strings.Replace(w.Cause, quotation, diagnosis.OfflineReason(""), 1)
		}
	}
}

// countFaults counts the storage nodes that are absent or full, those with a failed disk, and a running migration.
func countFaults(s statusapi.Status) (count int) {
	if s.Cluster != nil && s.Cluster.Migration != nil {
		count++
	}
	for _, n := range s.Nodes {
		isAbsent := !n.Connected && !n.Connecting
		for _, isFault := range []bool{isAbsent, n.Full, strings.Contains(n.Disks, "failed")} {
			if isFault && (n.Partitions > 0 || n.Draining) {
				count++
			}
		}
	}
	return count
}

// printBriefStatus prints the status of a cluster with several faults. It has the titles of all warnings, and the
// remedies of as many as fit on the screen. A remedy is never shortened, because it may end with a caveat.
func printBriefStatus(a *app.App, s statusapi.Status) {
	list := slices.DeleteFunc(slices.Clone(s.Warnings), func(w health.Warning) bool { return !needsAction(w) })
	printWithRemedies := func(remedies int) {
		printHealth(a, s.Health)
		a.Printf("\nWarnings:\n")
		for i, w := range list {
			a.Printf("%3s %s\n", markerOf(w), w.Title)
			if i < remedies {
				printParagraphs(a, describeRemedy(w))
			}
		}
		a.Printf("\n")
		PrintFaultTolerance(a, s.FaultTolerance)
		printMigration(a, s.Cluster.Migration)
		printEndpoint(a, s)
		printLeavingNodes(a, s)
		printIncompleteNodes(a, s.Nodes)
		a.Printf("more     for the causes, all advice and the nodes, see granary status --details\n")
	}

	remedies := len(list)
	for ; remedies > 1; remedies-- {
		text := captureWrapped(a, screenColumns, func() { printWithRemedies(remedies) })
		if strings.Count(text, "\n") <= screenLines {
			break
		}
	}
	printWrapped(a, func() { printWithRemedies(remedies) })
}
