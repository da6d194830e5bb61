package expiry

import (
	"context"
	"slices"
)

// confirmItems drops the items that are due only because this replica has missed a change of other rows than their own,
// and those for which that cannot be determined. It must precede the page's deletions, which would change the result.
func (s *lifecycleScan) confirmItems(ctx context.Context) error {
	var groups [][]*expiredItem // one upload, or the noncurrent versions of one key
	for i := range s.expired {
		item, last := &s.expired[i], len(groups)-1
		item.skipped = item.isNoncurrent() || item.upload != nil
		switch {
		case !item.skipped:
		case item.upload == nil && last >= 0 && groups[last][0].key == item.key:
			groups[last] = append(groups[last], item)
		default:
			groups = append(groups, []*expiredItem{item})
		}
	}
	if len(groups) == 0 {
		return nil
	}

	err := s.expirer.Store.Pacer().Each(ctx, "confirm expiration", WindowBytes/TrafficMin, len(groups),
		func(ctx context.Context, i int) error {
			if first := groups[i][0]; first.upload != nil {
				return s.confirmUpload(ctx, first)
			}
			return s.confirmVersions(ctx, groups[i])
		})
	s.expired = slices.DeleteFunc(s.expired, func(item expiredItem) bool { return item.skipped })
	return err
}

// confirmVersions evaluates the rules for noncurrent versions of one key again, with the newer versions that a quorum
// has. items is ordered from newest to oldest.
func (s *lifecycleScan) confirmVersions(ctx context.Context, items []*expiredItem) error {
	k := items[0].key
	versions, err := s.expirer.Objects.ListVersionRange(ctx, s.b.ID, k, s.newestEvaluated, items[len(items)-1].order)
	if err != nil {
		return err
	}
	byName := map[string]*expiredItem{}
	for _, item := range items {
		byName[item.name] = item
	}

	evaluator := s.b.Lifecycle.NewEvaluator(s.expirer.Day, s.now, string(k))
	for _, v := range versions {
		item, listed := byName[v.S3VersionID()], s.lifecycleVersionOf(v)
		if item == nil {
			evaluator.Add(listed)
			continue
		}
		listed.Tags = item.tags // a listing has none, but the deletion fails if they have changed
		item.skipped = !evaluator.Add(listed)
	}
	return nil
}

// confirmUpload evaluates the default period for an upload again, with the parts that a quorum has.
func (s *lifecycleScan) confirmUpload(ctx context.Context, item *expiredItem) error {
	rules := s.b.Lifecycle
	day := s.expirer.Day
	began := item.began
	if _, _, hasRule := rules.AbortTime(day, string(item.key), began); hasRule { // it ignores the parts
		item.skipped = false
		return nil
	}
	last, err := s.expirer.Uploads.LastPartTime(ctx, s.b.ID, item.key, *item.upload)
	if err != nil {
		item.skipped = true
		return err
	}
	item.skipped = !rules.ShouldAbortUpload(day, s.now, string(item.key), began, last)
	return nil
}
