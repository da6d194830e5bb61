package importer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
)

// checkPrerequisites refuses a move whose K2V items could not be copied. The refusal also names what the receipts would
// ask for, so that one round of changes suffices.
func (g *GarageMove) checkPrerequisites(ctx context.Context, placements []placement) error {
	var needs []string
	var itemsErr error
	hasItems, hasWebsites := false, false
	for _, p := range placements {
		reader := g.chooseKey(p.garageBucket, mayRead)
		if p.problem != "" {
			needs = append(needs, fmt.Sprintf("Garage's bucket %s: %s", p.shortID(), p.problem))
		}
		if reader == nil || g.chooseKey(p.garageBucket, mayOwn) == nil {
			needs = append(needs, fmt.Sprintf("no key may read all of %s: run garage bucket allow %s --read --owner "+
				"--key KEY", cmp.Or(p.name, "a bucket"), p.shortID()))
		}
		hasWebsites = hasWebsites || p.WebsiteConfig != nil
		if reader != nil && p.problem == "" && !g.noItems && !hasItems && itemsErr == nil {
			var partitions []string
			partitions, itemsErr = g.openSourceItems(ctx, g.openSource(p.garageBucket, reader)).ListPartitionKeys(ctx)
			hasItems = len(partitions) > 0
		}
	}

	lacksListener := cmp.Or(g.ToK2V, g.status.K2V) == ""
	if itemsErr == nil && !(hasItems && lacksListener) {
		return nil
	}
	if hasWebsites && g.status.Web == "" {
		needs = slices.Insert(needs, 0, "this node serves no websites: set web.listen")
	}
	if lacksListener {
		needs = slices.Insert(needs, 0, "this node does not serve K2V: set k2v.listen, and restart it")
	}
	if itemsErr != nil {
		needs = slices.Insert(needs, 0, fmt.Sprintf("the K2V items cannot be read at %s: name Garage's K2V API with "+
			"--garage-k2v (%v)", g.FromK2V, itemsErr))
	}
	return refuse("nothing was imported, because Garage's K2V items could not be copied (--skip k2v leaves them " +
		"out). Resolve these, and run the command again:\n  " + strings.Join(needs, "\n  "))
}

func mayRead(grant garageGrant) bool { return grant.Permissions.Read }

func mayOwn(grant garageGrant) bool { return grant.Permissions.Owner }
