package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
)

// garageBucketTag is the bucket tag that holds the ID of a bucket's original in Garage. It tells an earlier import
// from an unrelated bucket of the same name.
const garageBucketTag = "garage-bucket-id"

// garageShortID is the length of the IDs that "garage bucket list" prints.
const garageShortID = 16

// ErrBucketArgument means that an element of GarageMove.Buckets does not select exactly one further bucket.
var ErrBucketArgument = errors.New("invalid bucket")

// placement assigns a name in the destination to a bucket of Garage.
type placement struct {
	*garageBucket
	name      string // empty if the bucket has none
	alias     string // the name by which the operator has selected the bucket, or empty
	requested bool   // the operator has given the destination's name, so a bucket that exists may be used
	problem   string // the reason why the bucket cannot be imported, or empty
	// isFinished is set if this run may only compare the bucket. Keys and grants are written before its task starts.
	isFinished bool
}

func (b *garageBucket) shortID() string { return b.ID[:min(len(b.ID), garageShortID)] }

// selectGarageBuckets resolves arguments of the form OLD or OLD:NEW. Without any, it selects all buckets. The local
// names of the access key with the given ID take precedence, as they do in its S3 requests.
func selectGarageBuckets(all []*garageBucket, args []string, key string) (selected []placement, err error) {
	if len(args) == 0 {
		for _, b := range all {
			selected = append(selected, placement{garageBucket: b})
		}
	}

	for _, arg := range args {
		old, name, _ := strings.Cut(arg, ":")
		found := findGarageBuckets(all, old, key)
		switch {
		case len(found) == 0:
			return nil, fmt.Errorf("%w: Garage has none with the name or ID %q", ErrBucketArgument, old)
		case len(found) > 1:
			return nil, fmt.Errorf("%w: %q is the local name of %d buckets: use an ID, such as %s", ErrBucketArgument,
				old, len(found), found[0].shortID())
		case slices.ContainsFunc(selected, func(p placement) bool { return p.garageBucket == found[0] }):
			return nil, fmt.Errorf("%w: %q names a bucket that is listed already", ErrBucketArgument, old)
		}
		p := placement{garageBucket: found[0], name: name}
		if slices.Contains(p.aliases(), old) {
			p.alias = old
		}
		p.requested = p.name != "" || p.alias != ""
		selected = append(selected, p)
	}
	return selected, nil
}

// findGarageBuckets returns the buckets that a name or an ID can refer to.
func findGarageBuckets(all []*garageBucket, name, key string) []*garageBucket {
	for _, matches := range []func(*garageBucket) bool{
		func(b *garageBucket) bool { return slices.Contains(b.LocalAliases, garageLocalAlias{key, name}) },
		func(b *garageBucket) bool { return b.hasGlobalAlias(name) },
		func(b *garageBucket) bool { return slices.Contains(b.localAliases(), name) },
		func(b *garageBucket) bool { return len(name) >= garageShortID && strings.HasPrefix(b.ID, name) },
	} {
		found := slices.DeleteFunc(slices.Clone(all), func(b *garageBucket) bool { return !matches(b) })
		if len(found) > 0 {
			return found
		}
	}
	return nil
}

// assignNames gives each bucket its name in the destination, which has the given buckets, and records a problem for
// those that would be merged with another bucket of Garage. It sorts the placements by name.
func assignNames(all []placement, existing []bucketapi.Bucket) {
	origins, earlier := map[string]string{}, map[string][]string{} // by name, and by Garage's ID
	for _, b := range existing {
		if id := b.Tags[garageBucketTag]; id != "" {
			origins[b.Name], earlier[id] = id, append(earlier[id], b.Name)
			for _, alias := range b.Aliases {
				origins[alias] = id
			}
		}
	}

	claims := map[string][]*garageBucket{}
	for n := range all {
		p := &all[n]
		if copies := earlier[p.ID]; p.name == "" && len(copies) > 0 {
			p.name = copies[0]
			if len(copies) > 1 { // a trial run, or an import of the copy, has left the tag on another bucket
				p.problem = fmt.Sprintf("several buckets here have its ID in the tag %s (%s): remove the tag from "+
					"the others, or import it as %s:NAME", garageBucketTag, strings.Join(copies, ", "), p.shortID())
			}
		}
		p.name = cmp.Or(p.name, p.alias, p.preferredName())
		claims[p.name] = append(claims[p.name], p.garageBucket)
	}

	for n := range all {
		p := &all[n]
		// An earlier import decides a collision, and otherwise a global name. No local name is better than another.
		rival := origins[p.name]
		if rival == "" && !p.hasGlobalAlias(p.name) {
			if i := slices.IndexFunc(claims[p.name], func(b *garageBucket) bool { return b.ID != p.ID }); i >= 0 {
				rival = claims[p.name][i].ID
			}
		}
		if p.name == "" {
			p.problem = "it has no name: " + p.renameAdvice()
		} else if rival != "" && rival != p.ID {
			p.problem = fmt.Sprintf("its name collides with that of Garage's bucket %.*s: %s", garageShortID, rival,
				p.renameAdvice())
		}
	}
	slices.SortStableFunc(all, func(a, b placement) int { return strings.Compare(a.name, b.name) })
}

// selectAliases returns the names that the bucket is to have besides its own, and reports the others. A local name
// becomes a global one only if no key knows another bucket by it.
func (t *garageTask) selectAliases(here bucketapi.Bucket, r *Report) (names []string) {
	for _, name := range here.Aliases {
		if !slices.Contains(t.aliases(), name) {
			r.addNote("Garage does not know it as %s: to remove that name, run granary bucket unalias %[1]s", name)
		}
	}
	for _, name := range t.aliases() {
		isRival := func(b *garageBucket) bool { return b.ID != t.ID && slices.Contains(b.aliases(), name) }
		const advice = "applications and websites must stop using its name %q: %s"
		switch {
		case name == here.Name:
		case slices.Contains(here.Aliases, name):
			names = append(names, name)
		case name == t.alias:
			r.addNote(advice, name, "it was renamed")
		case !t.hasGlobalAlias(name) && slices.ContainsFunc(t.move.buckets, isRival):
			r.addNote(advice, name, "in Garage, other keys know another bucket by that name")
		default:
			names = append(names, name)
		}
	}
	return names
}

// importAliases adds the names that the bucket lacks, or returns a permanent error with the reasons why it cannot.
func (i *Importer) importAliases(ctx context.Context, m *BucketTask, here bucketapi.Bucket, names []string) error {
	var problems []string
	for _, name := range names {
		if slices.Contains(here.Aliases, name) {
			continue
		}
		err := i.checkSettingMayChange(m, propertyAliases, beforeCopy, false)
		if err == nil {
			in := bucketapi.AliasRequest{Alias: name}
			err = admin.AddAlias.For(here.Name).Call(ctx, m.garage.move.Cluster, in, nil)
		}
		switch {
		case err == nil:
			m.report.addNote("it is also named %s", name)
		case IsPermanentError(err):
			problems = append(problems, fmt.Sprintf("%q: %s", name, oneLine(err)))
		default:
			return err
		}
	}
	if len(problems) > 0 {
		return refuse(strings.Join(problems, "; "))
	}
	return nil
}

func (b *garageBucket) renameAdvice() string {
	return "import it once as " + b.shortID() + ":NAME"
}

// preferredName returns the first of the bucket's names, or "". A website prefers a domain name, because the name of a
// bucket selects the host that serves it.
func (b *garageBucket) preferredName() string {
	names := b.aliases()
	n := slices.IndexFunc(names, func(name string) bool {
		return b.WebsiteConfig != nil && b.hasGlobalAlias(name) && strings.Contains(name, ".")
	})
	if len(names) == 0 {
		return ""
	}
	return names[max(n, 0)]
}

// nameForKey returns the name under which an access key reaches the bucket. A key's local names hide the global ones,
// and Garage accepts the ID if no name is left.
func (b *garageBucket) nameForKey(all []*garageBucket, key string) string {
	if local := b.aliasOf(key); local != "" {
		return local
	}
	for _, name := range b.GlobalAliases {
		if findGarageBuckets(all, name, key)[0] == b {
			return name
		}
	}
	return b.ID
}
