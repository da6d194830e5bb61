package admin

import (
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/membership"
)

// UpgradeResult holds the cluster's feature level before and after finishing an upgrade.
type UpgradeResult struct {
	From uint32 `json:"from"`
	To   uint32 `json:"to"`
}

func (h *Handler) finishUpgrade(r request, _ noBody) (UpgradeResult, error) {
	from := h.Cluster.Status().Level
	to, err := h.Cluster.FinishUpgrade(r.ctx)
	return UpgradeResult{uint32(from), uint32(to)}, err
}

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
			older = append(older, nameOf(n))
		}
	}
	slices.Sort(older)
	const next = "one after the other, then granary upgrade finish"
	switch names := strings.Join(older, ", "); {
	case names != "" && newest == c.Level:
		return fmt.Sprintf("granary is too old for this cluster on %s, and may give wrong answers: "+
			"upgrade it now", names)
	case names != "":
		return fmt.Sprintf("nodes run different versions of granary: upgrade %s, %s", names, next)
	case len(versions) > 1:
		return "nodes run different versions of granary: upgrade the older ones, " + next
	case newest > c.Level:
		return "the upgrade is not finished: granary upgrade finish turns on the new features; the old " +
			"version does not start after that"
	}
	return ""
}
