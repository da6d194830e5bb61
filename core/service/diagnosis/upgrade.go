package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/membership"
	"granary/core/service/health"
	"granary/core/service/members"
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
	namesBelow := func(level membership.FeatureLevel) string {
		names := members.NamesWhere(membership.Status{Nodes: nodes},
			func(n membership.NodeStatus) bool { return n.Program.Level < level })
		slices.Sort(names)
		return strings.Join(names, ", ")
	}

	const next = "one at a time, then run `granary upgrade finish`."
	w := health.Warning{
		Kind:  warning.UpgradeUnfinished,
		Title: "nodes run different versions of granary",
		Cause: "The features of the new version stay disabled until the upgrade is finished.",
	}
	switch tooOld, older := namesBelow(c.Level), namesBelow(newest); {
	case tooOld != "":
		w.Severity = warning.Critical
		w.Title = fmt.Sprintf("granary on %s is too old for this cluster", tooOld)
		w.Cause = "It does not support the feature level of the cluster, so it cannot connect."
		w.Remedy = "Stop it, and start it with this version. It keeps its data, and catches up."
	case older != "":
		w.Remedy = fmt.Sprintf("Upgrade %s, %s", older, next)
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
