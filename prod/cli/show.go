package cli

import (
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/nodeinfo"
	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
	"granary/prod/config"
)

// textTable prints rows of text in aligned columns. The header is printed with the first row.
type textTable struct {
	a      *app
	w      *tabwriter.Writer
	header []string
	rows   int
}

func (a *app) newTable(head ...string) *textTable {
	return &textTable{a: a, w: tabwriter.NewWriter(a.Out, 0, 0, 2, ' ', 0), header: head}
}

func (t *textTable) addRow(cells ...any) {
	if t.rows == 0 {
		fmt.Fprintln(t.w, strings.Join(t.header, "\t"))
	}
	t.rows++
	for i, c := range cells {
		if i > 0 {
			fmt.Fprint(t.w, "\t")
		}
		if s := escapeTerminalLine(fmt.Sprint(c)); s != "" {
			fmt.Fprint(t.w, s)
		} else {
			fmt.Fprint(t.w, "-")
		}
	}
	fmt.Fprintln(t.w)
}

// flush prints the table, or placeholder if it has no rows.
func (t *textTable) flush(placeholder string) {
	if t.rows == 0 {
		t.a.printf("%s\n", placeholder)
	}
	t.w.Flush()
}

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04") }

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func formatCount(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func shortID(id string) string { return id[:min(len(id), 8)] }

func formatSize[N int64 | uint64](n N) string { return config.Size(n).FormatRounded() }

type statusCmd struct {
	Ready bool `help:"Exit with an error unless S3 is ready, for readiness probes."`
}

// Run shows the status of the node and its cluster.
func (c statusCmd) Run(a *app) error {
	var s statusapi.Status
	if err := callAdmin(a, admin.GetStatus, statusapi.StatusQuery{}, &s); err != nil {
		return err
	}
	if c.Ready && !s.Ready {
		return fmt.Errorf("S3 is not ready: %s", s.NotReadyReason)
	}
	return a.printResult(s, func() { a.printStatus(s) })
}

// printFaultTolerance prints which zone or node failures the cluster can currently survive.
func (a *app) printFaultTolerance(s *statusapi.FaultTolerance) {
	if s == nil {
		return
	}
	a.printf("survives the loss of: %s\n", s.Text)
	if n := len(s.Buckets); n > 0 {
		names := strings.Join(s.Buckets[:min(n, maxBucketsShown)], ", ")
		if n > maxBucketsShown {
			names += fmt.Sprintf(" and %d others", n-maxBucketsShown)
		}
		a.printf("         unavailable in these buckets, and for some large objects in others: %s\n", names)
	}
}

// maxBucketsShown is the number of buckets after which a list is truncated.
const maxBucketsShown = 10

// printHealth prints the cluster's health in one word, with the reasons.
func (a *app) printHealth(h statusapi.Health) {
	if len(h.Reasons) > 0 {
		a.printf("health   %s: %s\n", h.State, strings.Join(h.Reasons, "; "))
	} else if h.State != "" {
		a.printf("health   %s\n", h.State)
	}
}

func (a *app) printStatus(s statusapi.Status) {
	a.printHealth(s.Health)
	a.printFaultTolerance(s.FaultTolerance)
	a.printIntegritySummary(s.Integrity)
	a.printCopyBacklog(s.Backlog)
	a.printCoding(s.Coding)
	a.printFreeSpace(s.Space)
	ready := "ready"
	if !s.Ready {
		ready = "NOT READY: " + s.NotReadyReason
	}
	dev := ""
	if s.Dev {
		dev = ", a --dev store"
	}
	up := (time.Duration(s.Node.UptimeSeconds) * time.Second).String()
	a.printf("node     %s (%s), granary %s, up %s%s\n", s.Node.Name, shortID(s.Node.ID), s.Version, up, dev)
	a.printf("S3       %s, region %s: %s\n", s.S3.Endpoint, s.S3.Region, ready)
	if s.K2V != "" {
		a.printf("K2V      %s\n", s.K2V)
	}
	if s.Web != "" {
		a.printf("web      %s\n", s.Web)
	}
	if len(s.Mail) > 0 {
		a.printf("mail     %s\n", formatMailListeners(s.Mail))
	}
	encrypted := ""
	if s.Storage.Encrypted {
		encrypted = ", encrypted"
	}
	a.printf("storage  metadata %s, disk %s free of %s%s\n", formatSize(s.Storage.MetadataBytes),
		formatSize(s.Storage.DiskFree), formatSize(s.Storage.DiskTotal), encrypted)
	if n := s.Storage.GarbageBytes; n > 0 {
		a.printf("         %s of overwritten and deleted objects will be freed\n", formatSize(n))
	}
	for _, d := range s.Storage.Disks {
		a.printDisk(d)
	}
	a.printLinks(s)
	if s.Stored != nil {
		a.printf("buckets  %d\n", s.Stored.Buckets)
		a.printSpaceUsage(s.Stored.Usage, s.Stored.Error)
	}
	if c := s.Cluster; c != nil {
		a.printf("cluster  %s, %s", shortID(c.ID), formatCount(c.Replicas, "replica"))
		if c.Layout > 0 {
			a.printf(", layout version %d", c.Layout)
		}
		a.printf("\n")
		a.printMigration(c.Migration)
		a.printf("\n")
		a.printNodes(s.Nodes)
	}
	a.printWarnings(s.Warnings)
}

func (a *app) printWarnings(list health.Warnings) {
	if len(list) > 0 {
		a.printf("\nWarnings:\n")
	}
	for _, w := range list {
		a.printf("  ! %s\n", w.Text)
	}
}

func (a *app) printDisk(d nodeinfo.Disk) {
	switch {
	case d.Error != "":
		a.printf("  disk   %s: NOT IN USE: %s\n", d.Path, d.Error)
	case d.ReadOnly:
		a.printf("  disk   %s: READ-ONLY\n", d.Path)
	case d.Share == 0:
		a.printf("  disk   %s: %s free of %s, draining\n", d.Path, formatSize(d.Free), formatSize(d.Total))
	default:
		a.printf("  disk   %s: %s free of %s\n", d.Path, formatSize(d.Free), formatSize(d.Total))
	}
}

// printMigration prints the progress of a layout migration, if one is running.
func (a *app) printMigration(c *statusapi.MigrationProgress) {
	if c == nil {
		return
	}
	a.printf("layout   migrating from version %d to %d: %d of %d parts on new replicas, %d retired from old replicas\n",
		c.From, c.To, c.Readable, c.Parts, c.Retired)
	for _, w := range []struct {
		nodes []string
		what  string
	}{{c.Syncing, "to sync data"}, {c.Transferring, "to transfer Paxos registers"},
		{c.Fencing, "to fence the previous layout"}} {
		if len(w.nodes) > 0 {
			a.printf("         waiting for %s %s\n", strings.Join(w.nodes, ", "), w.what)
		}
	}
}

func (a *app) printNodes(list []statusapi.Node) {
	t := a.newTable("NODE", "NAME", "ZONE", "CAPACITY", "PARTITIONS", "ADDRESS", "STATE", "RTT", "VERSION")
	for _, n := range list {
		capacity, state, rtt := formatNodeCapacity(n), "offline", ""
		switch {
		case n.Removed:
			state, capacity = "removed", ""
		case n.Lost:
			state = "lost"
		case n.Connecting:
			state = "connecting"
		case n.Syncing && n.Connected:
			state = "syncing"
		case n.Self:
			state = "this node"
		case n.Connected && n.Disks != "":
			state = "disk " + n.Disks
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
		t.addRow(shortID(n.ID), n.Name, n.Zone, capacity, n.Partitions, n.Address, state, rtt, n.Version)
	}
	t.flush("no nodes: this node is not in a cluster; see granary init and granary join")
}

// formatNodeCapacity returns a node's capacity in the live layout, followed by any staged change.
func formatNodeCapacity(n statusapi.Node) string {
	text := choose(n.Capacity > 0, formatSize(n.Capacity), choose(n.Draining, "draining", "gateway"))
	if staged := n.StagedCapacity; staged != nil {
		text += " (staged: " + choose(*staged > 0, formatSize(*staged), "none") + ")"
	}
	return text
}

type nodeListCmd struct{}

// Run lists the cluster's nodes.
func (nodeListCmd) Run(a *app) error {
	return callAndPrint(a, admin.ListNodes, nil, a.printNodes)
}

type nodeRemoveCmd struct {
	Node string `arg:"" help:"Node name, ID or ID prefix."`
	Now  bool   `help:"Evict a stolen node immediately, even if it stores data or is still running."`
}

// Run removes a node from the cluster.
func (c nodeRemoveCmd) Run(a *app) error {
	if c.Now {
		return c.evictNode(a)
	}
	return callAndPrintSuccess(a, admin.RemoveNode.For(c.Node), nil,
		"removed node %s: stop it if it is still running; it can rejoin only with an empty data directory\n", c.Node)
}

// evictNode removes a stolen node immediately, without waiting for its data to migrate.
func (c nodeRemoveCmd) evictNode(a *app) error {
	return callAndPrint(a, admin.RemoveNodeNow.For(c.Node), nil, func(r clusterapi.RemovalResult) {
		a.printf("evicted node %s: the other nodes reject its key, and its replicas are considered lost\n", c.Node)
		if len(r.NotNotified) > 0 {
			a.printf("NOT NOTIFIED: %s; these nodes trust it until they reconnect to the cluster\n",
				strings.Join(r.NotNotified, ", "))
		}
		if r.DelayReason == "" {
			a.printf("layout version %d re-replicates its data to other nodes: see granary status\n", r.Layout)
		} else {
			a.printf("its data is not being re-replicated yet: %s\n", r.DelayReason)
		}
		a.printf("The node's secrets are compromised: rotate the access keys and check for unknown nodes (granary " +
			"key list, granary node list)\n")
	})
}

type nodeAcceptLossCmd struct {
	Node string `arg:"" help:"Node name, ID or ID prefix."`
	Yes  bool   `help:"Confirm the loss. Recent writes, deletions and revocations may be undone."`
}

// Run declares a node's data permanently lost.
func (c nodeAcceptLossCmd) Run(a *app) error {
	return callAndPrintSuccess(a, admin.AcceptNodeLoss.For(c.Node), clusterapi.AcceptLossRequest{Yes: c.Yes},
		"node %s is marked as lost and is excluded from quorums\n"+
			"Recent writes, deletions and revocations may be undone: check your access keys and users\n"+
			"The other nodes accept this within two minutes. Never start the lost node again\n"+
			"Replace its replicas with granary layout plan and granary layout apply\n", c.Node)
}
