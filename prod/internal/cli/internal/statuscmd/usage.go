package statuscmd

import (
	"cmp"
	"fmt"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/display"
)

// Usage is the command granary usage.
type Usage struct {
	All bool `help:"List all buckets and keys, not only the largest."`
}

// Run shows space usage by zone, node, bucket and access key.
func (u Usage) Run(a *app.App) error {
	return app.CallAndPrint(a, admin.GetUsage, nil, func(f statusapi.UsageReport) {
		printFreeSpace(a, f.ClusterSpace)
		printStoredData(a, f)
		t := a.NewTable("\nZONE", "NODE", "CAPACITY", "USED", "OTHER FILES", "RESERVE", "FREE", "FULL", "DAYS LEFT")
		for _, zone := range f.Zones {
			addUsageRow(t, zone.Zone, "(all)", zone.SpaceUsage)
			for _, n := range f.Nodes {
				if n.Zone == zone.Zone {
					addUsageRow(t, " ", n.Name, n.SpaceUsage)
				}
			}
		}
		t.Flush("")
		printMetadataDisks(a, f.Nodes)
		u.printUsageTable(a, "BUCKET", f.Buckets)
		u.printUsageTable(a, "OWNER", f.Keys)
		PrintWarnings(a, f.Warnings)
	})
}

// printFreeSpace prints how much more object data the cluster can store, and the space that compression saves.
func printFreeSpace(a *app.App, s *health.ClusterSpace) {
	if s == nil {
		return
	}
	about := ""
	if s.Estimated {
		about = "about "
	}

	a.Printf("free space for %s%s of objects, out of %s; limited by node %s",
		about, display.Size(s.Free), display.Size(s.Usable), s.LimitedBy)
	if s.DaysLeft > 0 && s.Free > 0 {
		a.Printf("; full within %s", display.Count(s.DaysLeft, "day"))
	}

	a.Printf("\n")
	if s.CodedUsable > 0 {
		a.Printf("           or %s%s of erasure-coded objects, out of %s\n", about, display.Size(s.CodedFree),
			display.Size(s.CodedUsable))
	}
	if s.CompressionSaved > 0 {
		a.Printf("compression saves %s on all replicas together, %d %% of the space for blocks\n",
			display.Size(s.CompressionSaved), s.CompressionPercent)
	}
}

// printStoredData prints the three kinds of data that take space, before replication and compression.
func printStoredData(a *app.App, report statusapi.UsageReport) {
	var current, old int64
	atLeast := ""
	for _, b := range report.Buckets {
		current += b.CurrentBytes()
		old += b.OldVersionBytes
		if b.Error != "" {
			atLeast = "at least "
		}
	}
	a.Printf("stored: %s%s of current objects, %s of old versions, and %s of deleted data that awaits collection\n",
		atLeast, display.Size(current), display.Size(old), display.Size(report.GarbageBytes))
}

// addUsageRow adds the space usage of a zone or a node to the table.
func addUsageRow(t *app.Table, zone, node string, f health.SpaceUsage) {
	if f.Unknown {
		t.AddRow(zone, node, display.Size(f.Capacity), "unknown", "", "", "", "", "")
		return
	}
	days := ""
	if f.DaysLeft > 0 {
		days = fmt.Sprint(f.DaysLeft)
	}
	t.AddRow(zone, node, display.Size(f.Capacity), display.Size(f.Used), display.Size(f.Other),
		display.Size(f.Reserved), display.Size(f.Free), fmt.Sprintf("%d %%", f.Percent), days)
}

// printMetadataDisks prints a table of the nodes that have a separate metadata disk, if there are any.
func printMetadataDisks(a *app.App, nodes []health.NodeSpace) {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n health.NodeSpace) bool { return n.MetadataDisk == nil })
	if len(nodes) == 0 {
		return
	}
	t := a.NewTable("\nMETADATA DISK", "SIZE", "USED", "FREE", "FULL")
	for _, n := range nodes {
		d := n.MetadataDisk
		t.AddRow(n.Name, display.Size(d.Total), display.Size(d.Used), display.Size(d.Free),
			fmt.Sprintf("%d %%", d.Percent))
	}
	t.Flush("")
}

// printUsageTable prints the space usage of buckets or access keys. Without --all it prints only the largest.
func (u Usage) printUsageTable(a *app.App, head string, list []statusapi.UsageEntry) {
	t, shown := a.NewTable("\n"+head, "OBJECTS", "CURRENT", "OLD VERSIONS", "QUOTA", "AVAILABLE"), len(list)
	if !u.All {
		shown = min(shown, maxBucketsShown)
	}
	for _, s := range list[:shown] {
		name, quota := cmp.Or(s.Name, s.ID), display.Quota(s.Quota)
		old := display.Size(s.OldVersionBytes)
		if s.TrashBytes > 0 {
			old += " in the trash"
		}
		if s.Error != "" {
			t.AddRow(name, "", "unknown", "", quota, "")
		} else {
			t.AddRow(name, s.Objects, display.Size(s.CurrentBytes()), old, quota, display.Size(s.FreeBytes))
		}
	}
	t.W.Flush()
	if shown < len(list) {
		a.Printf("and %d more: granary usage --all\n", len(list)-shown)
	}
}

// printCoding prints the lines of granary status about the erasure code and the trim backlog.
func printCoding(a *app.App, c *health.CodingStatus) {
	if c == nil {
		return
	}
	a.Printf("code     %s: %s\n", c.Code, c.Durability)
	if c.TrimBlocks == 0 {
		return
	}
	a.Printf("trim     %s (%s) still stored in full", display.Count(int(c.TrimBlocks), "block"),
		display.Size(c.TrimBytes))
	if c.TrimWaiting != "" {
		a.Printf("; %s", c.TrimWaiting)
	}
	a.Printf("\n")
}
