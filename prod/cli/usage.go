package cli

import (
	"cmp"
	"fmt"

	"granary/core/api/admin"
	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
)

type spaceUsageCmd struct {
	All bool `help:"List all buckets and keys, not only the largest."`
}

// Run shows space usage by zone, node, bucket and access key.
func (c spaceUsageCmd) Run(a *app) error {
	return callAndPrint(a, admin.GetUsage, nil, func(f statusapi.UsageReport) {
		a.printFreeSpace(f.ClusterSpace)
		t := a.newTable("\nZONE", "NODE", "CAPACITY", "USED", "OTHER FILES", "FREE", "FULL", "DAYS LEFT")
		for _, zone := range f.Zones {
			t.addUsageRow(zone.Zone, "(all)", zone.SpaceUsage)
			for _, n := range f.Nodes {
				if n.Zone == zone.Zone {
					t.addUsageRow(" ", n.Name, n.SpaceUsage)
				}
			}
		}
		t.flush("")
		c.printUsageTable(a, "BUCKET", f.Buckets)
		c.printUsageTable(a, "OWNER", f.Keys)
		a.printWarnings(f.Warnings)
	})
}

// printFreeSpace prints how much more object data the cluster can store, and the space that compression saves.
func (a *app) printFreeSpace(s *health.ClusterSpace) {
	if s == nil {
		return
	}
	about := ""
	if s.Estimated {
		about = "about "
	}
	a.printf("free space for %s%s of objects, out of %s; limited by node %s",
		about, formatSize(s.Free), formatSize(s.Usable), s.LimitedBy)
	if s.DaysLeft > 0 && s.Free > 0 {
		a.printf("; full within %s", formatCount(s.DaysLeft, "day"))
	}
	a.printf("\n")
	if s.CodedUsable > 0 {
		a.printf("           or %s%s of erasure-coded objects, out of %s\n", about, formatSize(s.CodedFree),
			formatSize(s.CodedUsable))
	}
	if s.CompressionSaved > 0 {
		a.printf("compression saves %s on all replicas together, %d %% of the space for blocks\n",
			formatSize(s.CompressionSaved), s.CompressionPercent)
	}
}

// addUsageRow adds the space usage of a zone or a node to the table.
func (t *textTable) addUsageRow(zone, node string, f health.SpaceUsage) {
	if f.Unknown {
		t.addRow(zone, node, formatSize(f.Capacity), "unknown", "", "", "", "")
		return
	}
	days := ""
	if f.DaysLeft > 0 {
		days = fmt.Sprint(f.DaysLeft)
	}
	t.addRow(zone, node, formatSize(f.Capacity), formatSize(f.Used), formatSize(f.Other), formatSize(f.Free),
		fmt.Sprintf("%d %%", f.Percent), days)
}

// printUsageTable prints the space usage of buckets or access keys. Without --all it prints only the largest.
func (c spaceUsageCmd) printUsageTable(a *app, head string, list []statusapi.UsageEntry) {
	t, shown := a.newTable("\n"+head, "OBJECTS", "SIZE", "QUOTA", "AVAILABLE"), len(list)
	if !c.All {
		shown = min(shown, maxBucketsShown)
	}
	for _, s := range list[:shown] {
		name, quota := cmp.Or(s.Name, s.ID), formatQuota(s.Quota)
		if s.Error != "" {
			t.addRow(name, "", "unknown", quota, "")
		} else {
			t.addRow(name, s.Objects, formatSize(s.Bytes), quota, formatSize(s.FreeBytes))
		}
	}
	t.w.Flush()
	if shown < len(list) {
		a.printf("and %d more: granary usage --all\n", len(list)-shown)
	}
}
