package statusapi

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin/internal/members"
	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/service/warning"
)

// versionOf returns the version of granary on a node; empty if it is unknown.
func versionOf(n membership.NodeStatus) string {
	if n.Program == nil || n.Removed {
		return ""
	}
	return n.Program.Version
}

// upgradeWarnings describes an unfinished upgrade, if there is one, and its next step.
func upgradeWarnings(c membership.Status) (list health.Warnings) {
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
	const next = "one at a time, then run `granary upgrade finish`."
	w := health.Warning{
		Kind:  warning.UpgradeUnfinished,
		Title: "nodes run different versions of granary",
		Cause: "The features of the new version stay disabled until the upgrade is finished.",
	}
	switch names := strings.Join(older, ", "); {
	case names != "" && newest == c.Level:
		w.Severity = warning.Critical
		w.Title = fmt.Sprintf("granary on %s is too old for this cluster", names)
		w.Cause = "It does not support all features that the cluster uses, and may return wrong results."
		w.Remedy = "Upgrade it now."
	case names != "":
		w.Remedy = fmt.Sprintf("Upgrade %s, %s", names, next)
	case len(versions) > 1:
		w.Remedy = "Upgrade the older ones, " + next
	case newest > c.Level:
		w.Title = "the upgrade is not finished"
		w.Remedy = "Run `granary upgrade finish`. After that, the old version can no longer start."
	default:
		return nil
	}
	list.Add(w)
	return list
}
