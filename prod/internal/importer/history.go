package importer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
)

// nullVersion is the ID of a version that was written while versioning was off or suspended.
const nullVersion = "null"

var errNoCurrentVersion = permanentError{errors.New("the source's listing does not identify the current version")}

// orderHistory returns the listed versions of a key from the oldest to the current one. The input is in
// reverse listing order, which in S3 is that order already.
//
// SeaweedFS lists the null version last regardless of its age, and marks it as the latest even if a later
// version is marked too. Its dates have whole seconds, so only a HEAD request can tell which is current.
func orderHistory(ctx context.Context, from Source, listed []s3client.Version) ([]s3client.Version, error) {
	seen := map[string]bool{}
	all := slices.DeleteFunc(slices.Clone(listed), func(v s3client.Version) bool {
		repeated := seen[v.VersionId]
		seen[v.VersionId] = true
		return repeated
	})

	for n := 0; n+1 < len(all) && all[n].VersionId == nullVersion &&
		all[n+1].LastModified.Unix() < all[n].LastModified.Unix(); n++ {
		all[n], all[n+1] = all[n+1], all[n]
	}

	if len(all) <= 1 {
		return all, nil
	}
	isCurrent := func(v s3client.Version) bool { return v.IsLatest }
	first := slices.IndexFunc(all, isCurrent)
	if first < 0 || slices.ContainsFunc(all[first+1:], isCurrent) {
		head, err := from.Current(ctx, all[0].Key)
		if err != nil {
			return all, err
		}
		isCurrent = func(v s3client.Version) bool {
			if head == nil {
				return v.IsDeleteMarker() && (v.IsLatest || first < 0)
			}
			return v.VersionId == cmp.Or(head.VersionId, nullVersion)
		}
	}

	for n, v := range slices.Backward(all) {
		if isCurrent(v) {
			return append(slices.Delete(all, n, n+1), v), nil
		}
	}
	return all, errNoCurrentVersion
}

// resolveKey turns the listing entries of a key into its true state in the source. It records a permanent
// failure in p.err, and returns any other error.
func (i *Importer) resolveKey(ctx context.Context, m *BucketTask, p *keyVersions) error {
	if isOverfull(p.from) || isOverfull(p.to) {
		p.err = errTooManyVersions
		return nil
	}
	listed := p.from
	err := retry(ctx, i.env, func() (err error) {
		switch {
		case len(listed) > 0 && m.versions:
			err = m.resolveHistory(ctx, p, listed)
		case len(listed) == 1 && listed[0].XMLName.Local == oddElement:
			p.from, err = m.lookUpSource(ctx, p.key)
			if strings.HasSuffix(p.key, "/") && err != nil {
				p.from = listed // so that the watermark does not pass the files of an unreadable directory
			}
		case len(listed) > 1: // SeaweedFS also lists the object that a key had before versioning was enabled
			p.from, err = m.lookUpSource(ctx, p.key)
		case len(listed) == 0 && m.mayBeUnlisted(p.key):
			p.from, err = m.lookUpSource(ctx, p.key)
			p.unlisted = len(p.from) > 0
		}
		return err
	})
	if IsPermanentError(err) {
		p.err, err = err, nil
	}
	return err
}

// lookUpSource returns the current version of a key in the source, or nothing if there is none.
func (t *BucketTask) lookUpSource(ctx context.Context, key string) ([]s3client.Version, error) {
	v, err := t.From.Current(ctx, key)
	if v == nil {
		return nil, err
	}
	return []s3client.Version{*v}, err
}

// lookUpDestination returns the versions of a key in the destination, oldest first.
func (t *BucketTask) lookUpDestination(ctx context.Context, key string) ([]s3client.Version, error) {
	for group, err := range groupByKey(t.To.list(ctx, key, t.versions)) {
		if isOverfull(group) && group[0].Key == key {
			return nil, errTooManyVersions
		}
		if err != nil || group[0].Key == key { // an exact match sorts first
			return group, err
		}
		break
	}
	return nil, nil
}
