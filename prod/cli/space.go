package cli

import (
	"cmp"
	"fmt"

	"granary/core/api/admin"
	"granary/core/service/health"
)

type usageCmd struct {
	All bool `help:"List all buckets and keys, not only the largest."`
}

// Run shows how full everything is.
func (c usageCmd) Run(a *app) error {
	var f admin.Fullness
	if err := a.ask("GET", "/v1/usage", nil, &f); err != nil {
		return err
	}
	return a.print(f, func() {
		a.room(f.Space)
		t := a.table("\nZONE", "NODE", "CAPACITY", "USED", "OTHER FILES", "FREE", "FULL", "DAYS LEFT")
		for _, site := range f.Sites {
			t.fill(site.Zone, "(all)", site.Fill)
			for _, n := range f.Nodes {
				if n.Zone == site.Zone {
					t.fill(" ", n.Name, n.Fill)
				}
			}
		}
		t.end("")
		c.shares(a, "BUCKET", f.Buckets)
		c.shares(a, "OWNER", f.Keys)
		a.warnings(f.Warnings)
	})
}

// room prints how much more the cluster can take.
func (a *app) room(s *health.Space) {
	if s == nil {
		return
	}
	about := ""
	if s.Estimated {
		about = "about "
	}
	a.printf("free space for %s%s of objects, out of %s; limited by node %s",
		about, approx(s.Room), approx(s.Usable), s.Limit)
	if s.Days > 0 && s.Room > 0 {
		a.printf("; full within %s", plural(s.Days, "day"))
	}
	a.printf("\n")
}

// fill adds the row of a site or a node.
func (t *table) fill(site, node string, f health.Fill) {
	if f.Unknown {
		t.row(site, node, approx(f.Capacity), "unknown", "", "", "", "")
		return
	}
	days := ""
	if f.Days > 0 {
		days = fmt.Sprint(f.Days)
	}
	t.row(site, node, approx(f.Capacity), approx(f.Used), approx(f.Other), approx(f.Free),
		fmt.Sprintf("%d %%", f.Percent), days)
}

// shares prints buckets or access keys.
func (c usageCmd) shares(a *app, head string, list []admin.Share) {
	t, shown := a.table("\n"+head, "OBJECTS", "SIZE", "QUOTA", "AVAILABLE"), len(list)
	if !c.All {
		shown = min(shown, bucketsShown)
	}
	for _, s := range list[:shown] {
		name, quota := cmp.Or(s.Name, s.ID), quotaText(s.Quota)
		if s.Error != "" {
			t.row(name, "", "unknown", quota, "")
		} else {
			t.row(name, s.Objects, approx(s.Bytes), quota, approx(s.Room))
		}
	}
	t.w.Flush()
	if shown < len(list) {
		a.printf("and %d more: granary usage --all\n", len(list)-shown)
	}
}
