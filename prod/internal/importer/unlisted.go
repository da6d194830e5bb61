package importer

import (
	"context"
	"slices"
	"strings"
	"time"

	"granary/prod/internal/system/parallel"
)

// isMinIO reports whether the source identifies itself as MinIO, whose listings omit "docs/a" if an object
// named "docs" exists.
func (t *BucketTask) isMinIO() bool { return strings.HasPrefix(t.server, "MinIO") }

// ListsOutOfOrder reports whether the source is known not to list keys in byte order. It is valid once
// Importer.Prepared is called.
func (t *BucketTask) ListsOutOfOrder() bool { return strings.HasPrefix(t.server, "SeaweedFS") }

// mayBeUnlisted reports whether the source may have a key although its listing does not.
func (t *BucketTask) mayBeUnlisted(key string) bool {
	_, named := t.extraKeys[key]
	return named || (t.isMinIO() && strings.Contains(key, "/"))
}

// loadExtraKeys replaces t.extraKeys. It must not run concurrently with a pass over the keys.
func (t *BucketTask) loadExtraKeys() (err error) {
	var keys []string
	if t.ExtraKeys != nil {
		keys, err = t.ExtraKeys()
	}
	t.extraKeys = map[string]struct{}{}
	for _, key := range append(keys, t.NamedKeys...) {
		t.extraKeys[key] = struct{}{}
	}
	return err
}

// importExtraKeys copies and compares the extra keys that the comparison has found in neither listing. It runs
// last, to include the keys that read-through has recorded in the meantime.
func (i *Importer) importExtraKeys(ctx context.Context, m *BucketTask) error {
	if err := m.loadExtraKeys(); err != nil {
		return err
	}
	var pending []keyWork
	for key := range m.extraKeys {
		if _, isCompared := m.compared[key]; !isCompared {
			pending = append(pending, keyWork{m, keyVersions{key: key}})
		}
	}
	return i.visitKeys(ctx, parallel.Values(pending), i.importExtraKey)
}

func (i *Importer) importExtraKey(ctx context.Context, m *BucketTask, p keyVersions) (err error) {
	i.updateTally(m, func(*tally) { m.compared[p.key] = len(p.from) > 0 })
	if len(p.from) == 0 && p.err == nil {
		return nil
	}
	// A key that was recorded after the start may be in the destination, and then has been compared.
	if p.to, err = m.lookUpDestination(ctx, p.key); err != nil {
		return err
	}
	if len(p.to) > 0 {
		return nil
	}
	if err := i.syncKey(ctx, m, p); err != nil {
		return err
	}
	if p.to, err = m.lookUpDestination(ctx, p.key); err != nil {
		return err
	}
	return i.compareKey(ctx, m, p)
}

// reportAbsentKeys reports the named keys that were not found in the source. They are quoted, because the usual
// cause is a stray character.
func (i *Importer) reportAbsentKeys(m *BucketTask) {
	const examplesMax = 5
	absent := slices.DeleteFunc(slices.Clone(m.NamedKeys), func(key string) bool { return m.compared[key] })
	examples := absent[:min(len(absent), examplesMax)]
	switch {
	case len(absent) == 0:
	case len(absent) == len(m.NamedKeys) && !i.skips(propertyNamedKeys):
		m.report.addOmission(propertyNamedKeys, "none of the named keys was found in the source, starting with "+
			"%.200q. Write one key per line, without the bucket's name or quotes", examples)
	default:
		m.report.addUnverified("keys that were named, but have no current object in the source: %d, starting with "+
			"%.200q", len(absent), examples)
	}
}

// checkKeyCount compares the number of keys found in a MinIO source with MinIO's own count, which includes the
// keys that its listings omit. That count lags behind writes, so agreement is evidence but not proof.
func (i *Importer) checkKeyCount(ctx context.Context, m *BucketTask) error {
	if !m.isMinIO() {
		return nil
	}
	const hidden = "whether the source has objects that it does not list: MinIO omits docs/a if docs exists, " +
		"even as an old version or a delete marker, and "
	r := &m.report
	if m.remote.Prefix != "" {
		r.addUnverified(hidden + "it counts only whole buckets")
		return nil
	}

	counted, at, err := m.remote.MinIOKeyCount(ctx)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		r.addUnverified(hidden+"its own count, which needs the permission admin:DataUsageInfo, is unavailable: %v", err)
		return nil
	case at.IsZero():
		r.addUnverified(hidden + "it has not counted this bucket yet. Repeat the import later")
		return nil
	}

	found, err := m.countSourceKeys(ctx)
	when := at.UTC().Format(time.RFC3339)
	if counted > found && !i.skips(propertyCount) {
		r.addOmission(propertyCount, "MinIO counted %d keys at %s, but only %d were found. Unless keys were deleted "+
			"since, it has objects that it does not list, such as docs/a beside docs: name them with --keys",
			counted, when, found)
	} else {
		r.addUnverified(hidden+"its own count lags behind writes. It counted %d keys at %s, and %d were found",
			counted, when, found)
	}
	return err
}

// countSourceKeys returns the number of keys found in the source, including those whose current version is a
// delete marker.
func (t *BucketTask) countSourceKeys(ctx context.Context) (int64, error) {
	if t.versions || t.versioning == "" {
		return t.tally.keys, nil
	}
	keys := t.tally.unlistedKeys
	for _, err := range groupByKey(sortListing(t.From.ListObjects(ctx, true), sortRunMax)) {
		if IsPermanentError(err) { // the access key may not list versions
			return t.tally.keys, nil
		} else if err != nil {
			return 0, err
		}
		keys++
	}
	return keys, nil
}
