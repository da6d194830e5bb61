package importer

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/s3/tagging"
)

// Keys and grants have no place for a mark. A tag of each bucket, its access record, therefore holds the fingerprints
// of the grants that imports have written there, and of the keys that they have created. A fingerprint is added after
// the write, so an interruption or a full tag only keeps an entry from being pruned.

func grantFingerprint(g bucketapi.Grant) string { return fingerprint(g.Key, g.Read, g.Write, g.Owner) }

// keyFingerprint covers what an operator can change about a key, except for what each import takes from Garage.
func keyFingerprint(k accessapi.Key) string {
	return fingerprint(k.ID, k.Secret, k.QuotaBytes, k.EnableObjectLock, k.SetDates, k.Limit, k.Disabled)
}

// recordNewAccess loads the access record of a bucket, and adds its new grants and their new keys.
func (g *GarageMove) recordNewAccess(ctx context.Context, m *BucketTask, here bucketapi.Bucket) error {
	t := m.garage
	tag, err := m.watermarkTag()
	if err != nil {
		return err
	}
	t.accessTag = tag + suffixAccess
	t.accessRecord = here.Tags[t.accessTag]

	added := t.newGrants
	for _, grant := range here.Grants {
		if f, ok := g.unrecorded[grant.Key]; ok {
			added = append(added, f)
			delete(g.unrecorded, grant.Key)
		}
	}
	return g.recordAccess(ctx, m, added...)
}

// recordAccess adds fingerprints to the access record of a task's bucket.
func (g *GarageMove) recordAccess(ctx context.Context, m *BucketTask, fingerprints ...string) error {
	if len(fingerprints) == 0 {
		return nil
	}
	g.recordMu.Lock()
	defer g.recordMu.Unlock()
	t := m.garage
	for _, f := range fingerprints {
		if len(t.accessRecord)+len(f) <= tagging.ValueMax {
			t.accessRecord += f
		}
	}
	in := bucketapi.ChangeTagsRequest{Set: map[string]string{t.accessTag: t.accessRecord}}
	if err := admin.ChangeTags.For(t.name).Call(ctx, g.Cluster, in, nil); !IsPermanentError(err) {
		return err
	}
	return nil // the bucket has no room for the tag
}

// findDepartedAccess reports the grants and keys that allow more here than in Garage.
func (g *GarageMove) findDepartedAccess(ctx context.Context, tasks []BucketTask) error {
	prunable := map[[2]string]bool{} // by key and bucket
	for n := range tasks {
		if err := g.findDepartedGrants(ctx, &tasks[n], prunable); err != nil {
			return fmt.Errorf("bucket %s: %w", tasks[n].To.Name, err)
		}
	}

	var keys []accessapi.Key
	if err := admin.ListKeys.Call(ctx, g.Cluster, nil, &keys); err != nil {
		return err
	}
	for _, k := range keys {
		if g.keys[k.ID] != nil || k.User != "" {
			continue
		}
		if err := g.findDepartedKey(ctx, tasks, k.ID, prunable); err != nil {
			return fmt.Errorf("key %s: %w", k.ID, err)
		}
	}
	return nil
}

// findDepartedGrants compares a bucket's grants with those that Garage has now.
func (g *GarageMove) findDepartedGrants(ctx context.Context, m *BucketTask, prunable map[[2]string]bool) error {
	t := m.garage
	if !m.isRepetition && !t.wasTagged {
		return nil
	}
	var here bucketapi.Bucket
	var there garageBucket
	err := errors.Join(admin.GetBucket.For(t.name).Call(ctx, g.Cluster, nil, &here),
		g.Garage.get(ctx, "GetBucketInfo?id="+url.QueryEscape(t.ID), &there))
	if err != nil {
		return err
	}
	if there.ID != t.ID {
		return errors.New("GetBucketInfo has not described the bucket in Garage")
	}

	for _, has := range here.Grants {
		var want bucketapi.Grant
		if g.keys[has.Key] != nil {
			want = there.grantOf(has.Key).Permissions
		}
		excess := has.Without(want)
		// The owner has all permissions here. One that Garage lacks may have been deleted there, unless
		// chooseOwner could have put it in place of a key of Garage.
		isOwner := has.Key == here.Owner
		isNamed := g.Owner != "" && (has.Key == g.Owner || has.KeyName == g.Owner)
		isSubstitute := isNamed || has.KeyName == fallbackOwnerName || strings.Contains(has.Key, "/")
		isOwnerRevoked := !want.HasPermissions() && (g.keys[has.Key] != nil || !isSubstitute)
		if !excess.HasPermissions() || (isOwner && !isOwnerRevoked) {
			continue
		}

		name := fmt.Sprintf("%s (%s): %s", has.Key, has.KeyName, excess.FormatPermissions())
		d := Departure{Kind: "grant", Name: name}
		if isOwner {
			d.Kept = "the key owns the bucket here: see granary bucket transfer, or --owner if Garage lacks the key"
		} else if has.Prefix != "" || !strings.Contains(t.accessRecord, grantFingerprint(has)) {
			d.Kept = keptUnproven
		}
		d.remove = func(ctx context.Context) error { return g.revokeGrant(ctx, m, has, excess) }
		// pruneDepartures keeps everything in a bucket that has finished or has failed keys.
		prunable[[2]string{has.Key, t.name}] = d.Kept == "" && !m.isFinished && m.tally.failedKeys == 0
		m.report.Departed = append(m.report.Departed, d)
	}
	return nil
}

// revokeGrant takes the given permissions from a grant, and records the remainder as imported.
func (g *GarageMove) revokeGrant(ctx context.Context, m *BucketTask, has, excess bucketapi.Grant) error {
	err := admin.RevokePermissions.For(m.To.Name).Call(ctx, g.Cluster, excess, nil)
	if err != nil && !hasAdminCode(err, "no_such_key") { // the same run may have deleted the key
		return err
	}
	rest := has.Without(excess)
	if !rest.HasPermissions() {
		return nil
	}
	return g.recordAccess(ctx, m, grantFingerprint(rest))
}

// findDepartedKey reports a key that Garage has not listed as valid, if an import has created it as it is now. Any
// other key is named by its grants.
func (g *GarageMove) findDepartedKey(ctx context.Context, tasks []BucketTask, id string,
	prunable map[[2]string]bool) error {
	var k accessapi.Key
	if err := admin.GetKeySecret.For(id).Call(ctx, g.Cluster, nil, &k); IsPermanentError(err) {
		return nil
	} else if err != nil {
		return err
	}
	n := slices.IndexFunc(tasks, func(m BucketTask) bool {
		return strings.Contains(m.garage.accessRecord, keyFingerprint(k))
	})
	if n < 0 {
		return nil
	}

	var original garageKey
	err := g.Garage.get(ctx, "GetKeyInfo?id="+url.QueryEscape(id), &original)
	if isGone := errors.Is(err, errNoSuchGarageKey) || (err == nil && original.Expired); !isGone {
		return err
	}

	d := Departure{Kind: "key", Name: fmt.Sprintf("%s (%s)", id, k.Name)}
	if slices.ContainsFunc(k.Buckets, func(name string) bool { return !prunable[[2]string{id, name}] }) {
		d.Kept = "it owns a bucket here, or has a grant that this run does not remove"
	}
	d.remove = func(ctx context.Context) error { return admin.DeleteKey.For(id).Call(ctx, g.Cluster, nil, nil) }
	tasks[n].report.Departed = append(tasks[n].report.Departed, d)
	return nil
}
