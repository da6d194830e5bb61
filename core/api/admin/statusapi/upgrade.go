package statusapi

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin/internal/members"
	"granary/core/cluster/membership"
)

// versionOf returns the version of granary on a node; empty if it is unknown.
func versionOf(n membership.NodeStatus) string {
	if n.Program == nil || n.Removed {
		return ""
	}
	return n.Program.Version
}

// upgradeWarning describes an unfinished upgrade and its next step. It returns "" if no upgrade is in
// progress.
func upgradeWarning(c membership.Status) string {
	nodes := slices.DeleteFunc(slices.Clone(c.Nodes), func(n membership.NodeStatus) bool {
		return n.Removed || n.Lost || n.Program == nil
	})
	newest, versions := c.Level, map[string]bool{}
	for _, n := range nodes {
		newest, versions[n.Program.Version] = max(newest, n.Program.Level), true
	}

	delete(versions, "")
	var older []string
	for _, n := range nodes {
		if n.Program.Level < newest {
			older = append(older, members.DisplayName(n))
		}
	}

	slices.Sort(older)
	const next = "one at a time, then run granary upgrade finish"
	switch names := strings.Join(older, ", "); {
	case names != "" && newest == c.Level:
		return fmt.Sprintf("granary on %s is too old for this cluster and may return wrong results: upgrade it now",
			names)
	case names != "":
		return fmt.Sprintf("nodes run different versions of granary: upgrade %s, %s", names, next)
	case len(versions) > 1:
		return "nodes run different versions of granary: upgrade the older ones, " + next
	case newest > c.Level:
		return "the upgrade is not finished: run granary upgrade finish to enable the new features; after that, " +
			"the old version can no longer start"
	}
	return ""
}
