package statuscmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/service/diagnosis"
	"granary/core/service/nodeinfo"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/bucketcmd"
	"granary/prod/internal/cli/internal/display"
	"granary/prod/internal/cli/internal/mailcmd"
)

// Status is the command granary status.
type Status struct {
	Details bool `help:"Also show partitions, versions, disks, links, connection errors and all advice."`
	Ready   bool `xor:"mode" help:"Exit with an error unless S3 is ready, for readiness probes."`

	Acknowledge   string `xor:"mode" placeholder:"CODE" help:"Accept a warning about a deliberate choice."`
	Unacknowledge string `xor:"mode" placeholder:"CODE" help:"Show an acknowledged warning again."`
}

// Run shows the status of the node and its cluster, or changes the acknowledgement of a warning.
func (status Status) Run(a *app.App) error {
	if err := a.RefuseEmptyFlags("--acknowledge", "--unacknowledge"); err != nil {
		return err
	}
	if status.Acknowledge != "" {
		return app.CallAndShow(a, admin.AcknowledgeWarning.For(status.Acknowledge), nil, printAcknowledgement)
	}
	if kind := status.Unacknowledge; kind != "" {
		return app.CallAndPrintSuccess(a, admin.UnacknowledgeWarning.For(kind), nil,
			"The warning %s is no longer acknowledged.\n", kind)
	}

	// A probe runs every few seconds, so it must not ask the replicas of every bucket for their usage, or every node
	// for its warnings.
	var s statusapi.Status
	err := app.Call(a, admin.GetStatus, statusapi.StatusQuery{Brief: status.Ready, Probe: status.Ready}, &s)
	if err != nil {
		return err
	}

	if s.Ready && s.Restore != nil {
		s.Ready, s.NotReadyReason = false, "a backup is being restored"
	}
	if status.Ready && !s.Ready {
		return fmt.Errorf("S3 is not ready: %s", s.NotReadyReason)
	}
	return a.PrintResult(s, func() { printStatus(a, s, status.Details) })
}

// PrintFaultTolerance prints which zone or node failures the cluster can currently survive.
func PrintFaultTolerance(a *app.App, s *diagnosis.FaultTolerance) {
	if s == nil {
		return
	}
	a.Printf("survives the loss of: %s\n", s.Text)
	if n := len(s.Buckets); n > 0 {
		names := strings.Join(s.Buckets[:min(n, maxBucketsShown)], ", ")
		if n > maxBucketsShown {
			names += fmt.Sprintf(" and %d others", n-maxBucketsShown)
		}
		a.Printf("         unavailable in these buckets, and for some large objects in others: %s\n", names)
	}
}

// maxBucketsShown is the number of buckets after which a list is truncated.
const maxBucketsShown = 10

// printHealth prints the cluster's health in one word, with the reasons.
func printHealth(a *app.App, h diagnosis.Health) {
	verdict := cmp.Or(h.Verdict, h.State)
	if len(h.Reasons) > 0 {
		a.Printf("health   %s: %s\n", verdict, strings.Join(h.Reasons, "; "))
	} else if verdict != "" {
		a.Printf("health   %s\n", verdict)
	}
}

// IsSingleNode reports whether the cluster has a layout, and only one member.
func IsSingleNode(s statusapi.Status) bool {
	hasPeer := slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return !n.Self && !n.Removed })
	return s.Cluster != nil && s.Cluster.Layout > 0 && s.Cluster.Replicas == 1 && !hasPeer
}

func printStatus(a *app.App, s statusapi.Status, withDetails bool) {
	if !withDetails {
		omitConnectionErrors(&s)
	}
	if !withDetails && countFaults(s) > 1 && slices.ContainsFunc(s.Warnings, needsAction) {
		printBriefStatus(a, s)
		return
	}

	printWrapped(a, func() { printHealth(a, s.Health) })
	if PrintWarnings(a, s.Warnings) {
		a.Printf("\n")
	}
	printWrapped(a, func() {
		if withDetails {
			printDetails(a, s)
		} else {
			printSummary(a, s)
		}
		printLeavingNodes(a, s)
		printIncompleteNodes(a, s.Nodes)
	})

	// The members refuse a removed node, so its table would show all of them as offline.
	if slices.ContainsFunc(s.Nodes, func(n diagnosis.Node) bool { return n.Self && n.Removed }) {
		s.Cluster = nil
	}
	if s.Cluster != nil && withDetails {
		a.Printf("\n")
		printNodeTable(a, formatNodeRows(s.Nodes), app.TerminalWidth(a.Out))
	} else if s.Cluster != nil {
		a.Printf("\n")
		printNodeTable(a, summarizeNodes(s.Nodes), app.TerminalWidth(a.Out))
	}
	if withDetails {
		printNotes(a, s.Warnings)
	}
}

// describeReadiness returns the state of the S3 endpoint, which can accept requests that the cluster then fails.
func describeReadiness(s statusapi.Status) string {
	switch {
	case !s.Ready:
		return "NOT READY: " + s.NotReadyReason
	case s.FaultTolerance == nil || !s.FaultTolerance.Stopped:
		return "ready"
	case s.FaultTolerance.ReadsWork:
		return "ready for reads, but writes are failing"
	}
	return "listening, but requests are failing"
}

// printEndpoint prints the lines about the responding node and its S3 endpoint.
func printEndpoint(a *app.App, s statusapi.Status) {
	up := (time.Duration(s.Node.UptimeSeconds) * time.Second).String()
	a.Printf("node     %s (%s), granary %s, up %s%s\n", s.Node.Name, display.ShortID(s.Node.ID), s.Version, up,
		display.Choose(s.Dev, ", a --dev store", ""))
	a.Printf("S3       %s, region %s: %s\n", s.S3.Endpoint, s.S3.Region, describeReadiness(s))
}

// printDetails prints the lines of granary status --details.
func printDetails(a *app.App, s statusapi.Status) {
	if !IsSingleNode(s) {
		PrintFaultTolerance(a, s.FaultTolerance)
	}
	if s.Integrity != nil {
		a.Printf("replicas %s\n", s.Integrity.Text)
		printVerification(a, s)
	}
	printCopyBacklog(a, s.Backlog)
	printCoding(a, s.Coding)
	printFreeSpace(a, s.Space)
	if s.Backup != nil {
		a.Printf("backup   %s\n", s.Backup.Text)
	}
	printAlerts(a, s)
	printEndpoint(a, s)
	if s.K2V != "" {
		a.Printf("K2V      %s\n", s.K2V)
	}
	if s.Web != "" {
		a.Printf("web      %s\n", s.Web)
	}
	if len(s.Mail) > 0 {
		a.Printf("mail     %s\n", mailcmd.FormatMailListeners(s.Mail))
	}

	encrypted := ""
	if s.Storage.Encrypted {
		encrypted = ", encrypted with " + s.Storage.Cipher
	}
	a.Printf("storage  metadata %s, disk %s free of %s%s\n", display.Size(s.Storage.MetadataBytes),
		display.Size(s.Storage.DiskFree), display.Size(s.Storage.DiskTotal), encrypted)
	if s.Storage.MetadataExceedsMemory {
		a.Printf("         the metadata is on a hard disk and has outgrown the memory, so small requests are " +
			"slower; see docs/reference/sizing.md\n")
	}
	if n := s.Storage.GarbageBytes; n > 0 {
		a.Printf("         %s of overwritten and deleted objects will be freed, after a delay that counts only "+
			"running hours\n", display.Size(n))
	}
	for _, d := range s.Storage.Disks {
		printDisk(a, d)
	}
	printLinks(a, s)

	if s.Stored != nil {
		a.Printf("buckets  %d\n", s.Stored.Buckets)
		bucketcmd.PrintSpaceUsage(a, s.Stored.Usage, s.Stored.Error)
	}
	if c := s.Cluster; c != nil {
		a.Printf("cluster  %s, %s", display.ShortID(c.ID), display.Count(c.Replicas, "replica"))
		if c.Layout > 0 {
			a.Printf(", layout version %d", c.Layout)
		}
		a.Printf("\n")
		printMigration(a, c.Migration)
		printMigrationSteps(a, c.Migration)
	}
}

func printDisk(a *app.App, d nodeinfo.Disk) {
	switch {
	case d.Error != "":
		a.Printf("  disk   %s: NOT IN USE: %s\n", d.Path, d.Error)
	case d.ReadOnly:
		a.Printf("  disk   %s: READ-ONLY\n", d.Path)
	case d.Share == 0:
		a.Printf("  disk   %s: %s free of %s, draining\n", d.Path, display.Size(d.Free), display.Size(d.Total))
	default:
		a.Printf("  disk   %s: %s free of %s\n", d.Path, display.Size(d.Free), display.Size(d.Total))
	}
}

// printMigrationSteps prints the state of the protocol of a layout migration, if one is running.
func printMigrationSteps(a *app.App, c *diagnosis.MigrationProgress) {
	if c == nil {
		return
	}
	a.Printf("         %d of %d parts on new replicas, %d retired from old replicas\n", c.Readable, c.Parts, c.Retired)
	for _, w := range []struct {
		nodes []string
		what  string
	}{{c.Syncing, "to sync data"}, {c.Transferring, "to transfer Paxos registers"},
		{c.Fencing, "to fence the previous layout"}} {
		if len(w.nodes) > 0 {
			a.Printf("         waiting for %s %s\n", strings.Join(w.nodes, ", "), w.what)
		}
	}
}

// PrintNodes prints a table of the members of the cluster.
func PrintNodes(a *app.App, list []diagnosis.Node) { printNodeTable(a, formatNodeRows(list), 0) }

// dropColumn removes the column with a heading from a table, if it is there.
func dropColumn(rows [][]string, heading string) {
	column := slices.Index(rows[0], heading)
	if column < 0 {
		return
	}
	for i := range rows {
		rows[i] = slices.Delete(rows[i], column, column+1)
	}
}

// printNodeTable omits the least important columns if the table is wider than width, unless that is 0.
func printNodeTable(a *app.App, rows [][]string, width int) {
	for _, heading := range []string{"PARTITIONS", "VERSION", "RTT", "ADDRESS"} {
		if width > 0 && measureTable(rows) > width {
			dropColumn(rows, heading)
		}
	}

	t := a.NewTable(rows[0]...)
	for _, row := range rows[1:] {
		var cells []any
		for _, cell := range row {
			cells = append(cells, cell)
		}
		t.AddRow(cells...)
	}
	t.Flush("no nodes: this node is not in a cluster; see granary init and granary join")
}

// measureTable returns the width of an app.Table with the given rows.
func measureTable(rows [][]string) (width int) {
	const gap = 2
	for column := range rows[0] {
		widest := 0
		for _, row := range rows {
			widest = max(widest, utf8.RuneCountInString(row[column]))
		}
		width += widest + gap
	}
	return width - gap
}

// formatNodeRows returns the headings of the node table, followed by a row for each node.
func formatNodeRows(list []diagnosis.Node) [][]string {
	rows := [][]string{{"NODE", "NAME", "ZONE", "CAPACITY", "PARTITIONS", "ADDRESS", "STATE", "RTT", "VERSION"}}
	for _, n := range list {
		capacity := formatNodeCapacity(n)
		state := "offline"
		rtt := ""
		switch {
		case n.Removed:
			state, capacity = "removed", ""
		case n.Lost:
			state = "lost"
		case n.TooOld:
			state = "too old"
		case n.Connecting:
			state = "connecting"
		case n.Syncing && n.Connected:
			state = "syncing"
		case n.Self && n.Disks != "":
			state = "this node, disk " + n.Disks
		case n.Self:
			state = "this node"
		case n.Connected && n.Disks != "":
			state = "disk " + n.Disks
		case n.TransfersFailing:
			state = "transfers failing"
		case n.Connected:
			state = "healthy"
		}

		if n.RTTMillis > 0 {
			rtt = fmt.Sprintf("%.1f ms", n.RTTMillis)
		}
		if n.Relay != "" {
			rtt = strings.TrimSpace(rtt + " via " + n.Relay)
		}
		if n.NoOpenPort {
			n.Address += " (no open port)"
		}
		rows = append(rows, []string{display.ShortID(n.ID), n.Name, n.Zone, capacity, fmt.Sprint(n.Partitions),
			n.Address, state, rtt, n.Version})
	}
	return rows
}

// formatNodeCapacity returns a node's capacity in the live layout, followed by any staged change.
func formatNodeCapacity(n diagnosis.Node) string {
	text := display.Choose(n.Capacity > 0, display.Size(n.Capacity), display.Choose(n.Draining, "draining", "gateway"))
	if staged := n.StagedCapacity; staged != nil {
		text += " (staged: " + display.Choose(*staged > 0, display.Size(*staged), "none") + ")"
	}
	return text
}
