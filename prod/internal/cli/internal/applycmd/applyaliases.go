package applycmd

import (
	"maps"
	"slices"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/store/bucket"
)

// freeAliases plans the removal of aliases, ahead of the steps that may give their names to other buckets. It adds a
// problem for each name that would then have two holders.
func (p *applyPlan) freeAliases(d applyManifest, existing []bucketapi.Bucket) {
	holders := map[string]string{} // the bucket of each name
	for _, b := range existing {
		holders[b.Name] = b.Name
		for _, alias := range b.Aliases {
			if want := d.Buckets[b.Name].Aliases; want == nil || slices.Contains(*want, alias) {
				holders[alias] = b.Name
			} else {
				addChange(&settingsPlan{applyPlan: p, now: b}, admin.RemoveAlias, bucketapi.AliasRequest{Alias: alias},
					"remove the alias %s", alias)
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(d.Buckets)) {
		names := []string{name}
		if want := d.Buckets[name].Aliases; want != nil {
			names = append(names, *want...)
		}
		for i, claimed := range names {
			if holder := holders[claimed]; holder != "" && (holder != name || slices.Index(names, claimed) < i) {
				p.addProblem("buckets.%s: %s is already a name of the bucket %s", name, claimed, holder)
			}
			holders[claimed] = name
		}
	}
}

func (p *settingsPlan) planAliases() {
	if p.want.Aliases == nil {
		return
	}
	for _, alias := range *p.want.Aliases {
		if p.isValid("aliases", bucket.CheckName(alias)) && !slices.Contains(p.now.Aliases, alias) {
			addChange(p, admin.AddAlias, bucketapi.AliasRequest{Alias: alias}, "add the alias %s", alias)
		}
	}
}
