package cli

import (
	"fmt"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"granary/core/api/admin"
	"granary/prod/config"
)

// table prints rows in columns.
type table struct {
	a    *app
	w    *tabwriter.Writer
	head []string
	rows int
}

func (a *app) table(head ...string) *table {
	return &table{a: a, w: tabwriter.NewWriter(a.Out, 0, 0, 2, ' ', 0), head: head}
}

func (t *table) row(cells ...any) {
	if t.rows == 0 {
		fmt.Fprintln(t.w, strings.Join(t.head, "\t"))
	}
	t.rows++
	for i, c := range cells {
		if i > 0 {
			fmt.Fprint(t.w, "\t")
		}
		if s := escapeLine(fmt.Sprint(c)); s != "" {
			fmt.Fprint(t.w, s)
		} else {
			fmt.Fprint(t.w, "-")
		}
	}
	fmt.Fprintln(t.w)
}

// end prints the table, or the text empty if it has no rows.
func (t *table) end(empty string) {
	if t.rows == 0 {
		t.a.printf("%s\n", empty)
	}
	t.w.Flush()
}

func day(t time.Time) string { return t.UTC().Format("2006-01-02 15:04") }

func yes(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func plural(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

func short(id string) string { return id[:min(len(id), 8)] }

func approx[N int64 | uint64](n N) string { return config.Size(n).Approx() }

type statusCmd struct {
	Ready bool `help:"Exit with an error unless S3 is ready, for readiness probes."`
}

// Run shows the node and its cluster.
func (c statusCmd) Run(a *app) error {
	var s admin.Status
	if err := a.ask("GET", "/v1/status", nil, &s); err != nil {
		return err
	}
	if c.Ready && !s.Ready {
		return fmt.Errorf("S3 is not ready: %s", s.Missing)
	}
	return a.print(s, func() { a.status(s) })
}

// survival prints what may fail now.
func (a *app) survival(s *admin.Survival) {
	if s == nil {
		return
	}
	a.printf("survives the loss of: %s\n", s.Text)
	if n := len(s.Buckets); n > 0 {
		names := strings.Join(s.Buckets[:min(n, bucketsShown)], ", ")
		if n > bucketsShown {
			names += fmt.Sprintf(" and %d others", n-bucketsShown)
		}
		a.printf("         unavailable in these buckets, and for some large objects in others: %s\n", names)
	}
}

// bucketsShown is how many buckets a line names.
const bucketsShown = 10

func (a *app) status(s admin.Status) {
	a.survival(s.Survival)
	a.integrity(s.Integrity)
	a.room(s.Space)
	ready := "ready"
	if !s.Ready {
		ready = "NOT READY: " + s.Missing
	}
	dev := ""
	if s.Dev {
		dev = ", a --dev store"
	}
	up := (time.Duration(s.Node.UptimeSeconds) * time.Second).String()
	a.printf("node     %s (%s), granary %s, up %s%s\n", s.Node.Name, short(s.Node.ID), s.Version, up, dev)
	a.printf("S3       %s, region %s: %s\n", s.S3.Endpoint, s.S3.Region, ready)
	if s.K2V != "" {
		a.printf("K2V      %s\n", s.K2V)
	}
	if s.Web != "" {
		a.printf("web      %s\n", s.Web)
	}
	if len(s.Mail) > 0 {
		a.printf("mail     %s\n", mailListeners(s.Mail))
	}
	encrypted := ""
	if s.Storage.Encrypted {
		encrypted = ", encrypted"
	}
	a.printf("storage  metadata %s, disk %s free of %s%s\n", approx(s.Storage.MetadataBytes),
		approx(s.Storage.DiskFree), approx(s.Storage.DiskTotal), encrypted)
	if n := s.Storage.GarbageBytes; n > 0 {
		a.printf("         %s of overwritten and deleted objects will be freed\n", approx(n))
	}
	for _, d := range s.Storage.Disks {
		a.disk(d)
	}
	if s.Stored != nil {
		a.printf("buckets  %d\n", s.Stored.Buckets)
		a.usage(s.Stored.Usage, s.Stored.Error)
	}
	if c := s.Cluster; c != nil {
		a.printf("cluster  %s, %s", short(c.ID), plural(c.Replicas, "replica"))
		if c.Layout > 0 {
			a.printf(", layout version %d", c.Layout)
		}
		a.printf("\n")
		a.change(c.Change)
		a.printf("\n")
		a.nodes(s.Nodes)
	}
	a.warnings(s.Warnings)
}

func (a *app) warnings(list []string) {
	if len(list) > 0 {
		a.printf("\nWarnings:\n")
	}
	for _, line := range list {
		a.printf("  ! %s\n", line)
	}
}

func (a *app) disk(d admin.Disk) {
	switch {
	case d.Error != "":
		a.printf("  disk   %s: NOT IN USE: %s\n", d.Path, d.Error)
	case d.Share == 0:
		a.printf("  disk   %s: %s free of %s, draining\n", d.Path, approx(d.Free), approx(d.Total))
	default:
		a.printf("  disk   %s: %s free of %s\n", d.Path, approx(d.Free), approx(d.Total))
	}
}

// change prints the progress of a migration to a new layout.
func (a *app) change(c *admin.LayoutChange) {
	if c == nil {
		return
	}
	a.printf("layout   migrating from version %d to %d: %d of %d parts on new replicas, %d retired from old replicas\n",
		c.From, c.To, c.Readable, c.Parts, c.Retired)
	for _, w := range []struct {
		nodes []string
		what  string
	}{{c.Syncing, "to sync data"}, {c.Carrying, "to transfer Paxos registers"},
		{c.Closing, "to fence the previous layout"}} {
		if len(w.nodes) > 0 {
			a.printf("         waiting for %s %s\n", strings.Join(w.nodes, ", "), w.what)
		}
	}
}

func (a *app) nodes(list []admin.Node) {
	t := a.table("NODE", "NAME", "ZONE", "CAPACITY", "PARTITIONS", "ADDRESS", "STATE", "RTT", "VERSION")
	for _, n := range list {
		capacity, state, rtt := approx(n.Capacity), "offline", ""
		if n.Capacity == 0 {
			capacity = "gateway"
		}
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
		t.row(short(n.ID), n.Name, n.Zone, capacity, n.Partitions, n.Address, state, rtt, n.Version)
	}
	t.end("no nodes: this node is not in a cluster; see granary init and granary join")
}

type nodeListCmd struct{}

// Run lists the members.
func (nodeListCmd) Run(a *app) error {
	var list []admin.Node
	if err := a.ask("GET", "/v1/nodes", nil, &list); err != nil {
		return err
	}
	return a.print(list, func() { a.nodes(list) })
}

type nodeRemoveCmd struct {
	Node string `arg:"" help:"Node name, ID or ID prefix."`
	Now  bool   `help:"Evict a stolen node immediately, even if it stores data or is still running."`
}

// Run removes a member.
func (c nodeRemoveCmd) Run(a *app) error {
	if c.Now {
		return c.shutOut(a)
	}
	if err := a.ask("DELETE", "/v1/nodes/"+url.PathEscape(c.Node), nil, nil); err != nil {
		return err
	}
	return a.print(admin.Done{}, func() {
		a.printf("removed node %s: stop it if it is still running; it can rejoin only with an empty data directory\n",
			c.Node)
	})
}

// shutOut removes a stolen node.
func (c nodeRemoveCmd) shutOut(a *app) error {
	var r admin.Removal
	if err := a.ask("POST", "/v1/nodes/"+url.PathEscape(c.Node)+"/remove-now", nil, &r); err != nil {
		return err
	}
	return a.print(r, func() {
		a.printf("evicted node %s: the other nodes reject its key, and its replicas are considered lost\n", c.Node)
		if len(r.Unheard) > 0 {
			a.printf("NOT NOTIFIED: %s; these nodes trust it until they reconnect to the cluster\n",
				strings.Join(r.Unheard, ", "))
		}
		if r.Waits == "" {
			a.printf("layout version %d re-replicates its data to other nodes: see granary status\n", r.Layout)
		} else {
			a.printf("its data is not being re-replicated yet: %s\n", r.Waits)
		}
		a.printf("The node's secrets are compromised: rotate the access keys and check for unknown nodes (granary " +
			"key list, granary node list)\n")
	})
}

type nodeAcceptLossCmd struct {
	Node string `arg:"" help:"Node name, ID or ID prefix."`
	Yes  bool   `help:"Confirm the loss of any data held only by this node."`
}

// Run declares the data of a node lost.
func (c nodeAcceptLossCmd) Run(a *app) error {
	path := "/v1/nodes/" + url.PathEscape(c.Node) + "/accept-loss"
	if err := a.ask("POST", path, admin.AcceptLoss{Yes: c.Yes}, nil); err != nil {
		return err
	}
	return a.print(admin.Done{}, func() {
		a.printf("node %s is marked as lost and is excluded from quorums\n"+
			"Replace its replicas with granary layout plan and granary layout apply\n", c.Node)
	})
}
