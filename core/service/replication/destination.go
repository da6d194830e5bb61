package replication

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// destination is the remote bucket that objects are replicated to, with a record of whether it supports
// versions, object lock and tags.
type destination struct {
	s3client.Bucket
	target   bucket.ReplicationTarget
	probedAt time.Duration  // when its capabilities were probed
	source   sourceFeatures // the source bucket's features at that time
	// versions is set if both the source and the destination are versioned, and locks if object locks are
	// replicated too. requiresMD5 is set if the destination has Object Lock enabled, and therefore requires a
	// Content-MD5 header.
	versions, locks, requiresMD5 bool
	// noTags is set once the destination has rejected tags as unsupported.
	noTags atomic.Bool
}

// sourceFeatures records whether the source bucket has versioning and object lock. The destination is probed
// again when either changes.
type sourceFeatures struct{ versions, locks bool }

// probeInterval is how often the destination's capabilities are probed again.
const probeInterval = time.Hour

// probeDestination determines whether the destination supports versioning and object lock, unless a recent
// result for the same target and source features is cached.
func (c *bucketReplicator) probeDestination(ctx context.Context, b *bucket.Bucket) (err error) {
	c.lock.Lock()
	dest := c.dest
	c.b = *b
	c.lock.Unlock()
	now := c.w.Env.Now()
	source := sourceFeatures{versions: b.Versioning != bucket.Unversioned, locks: b.ObjectLock != nil}
	if dest != nil && dest.target == *b.Replication && dest.source == source && now-dest.probedAt < probeInterval {
		return nil
	}
	to := *b.Replication
	dest = &destination{target: to, source: source, probedAt: now, Bucket: s3client.Bucket{
		Env: c.w.Env, HTTP: c.w.HTTP, Endpoint: to.Endpoint, Name: to.Bucket, Region: to.Region,
		Key: to.Key, Secret: to.Secret, RefuseDotSegments: !to.AllowDotSegments}}
	if source.versions {
		var versioning string
		versioning, err = dest.VersioningStatus(ctx)
		dest.versions = versioning == s3client.VersioningEnabled
	}
	if err == nil {
		dest.requiresMD5, err = dest.ObjectLockEnabled(ctx)
		dest.locks = dest.requiresMD5 && dest.versions && source.locks
	}
	if err != nil {
		return err
	}
	c.lock.Lock()
	c.dest = dest
	c.lock.Unlock()
	return nil
}

// headerSourceVersion is the user metadata header in which a replicated version records its source version.
const headerSourceVersion = "X-Amz-Meta-Granary-Version"

// sourceVersionID returns the string that identifies a source version in the metadata of its replica.
// Successive null versions share one version ID, so their internal ID is appended.
func sourceVersionID(name string, id object.VersionID) string {
	if name == object.NullVersion {
		return name + "." + id.String()
	}
	return name
}

// replicatedHeaders returns the headers that an object should have at the destination, excluding its tags and
// lock.
func replicatedHeaders(info *object.Info) http.Header {
	h := http.Header{}
	for _, header := range info.Headers {
		// storage classes have other meanings at the destination, and a replica must not become public
		if header.Name != object.HeaderTagging && header.Name != object.HeaderClass && header.Name != object.HeaderACL {
			h.Set(header.Name, header.Value)
		}
	}
	h.Del(headerSourceVersion)
	return h
}

// matchesSource reports whether a destination object with headers h and the given size has the same content
// and metadata as the source object.
func matchesSource(info *object.Info, h http.Header, size int64) bool {
	equal, metadata := true, 0
	count := func(name string, n int) {
		if strings.HasPrefix(name, "X-Amz-Meta-") && name != headerSourceVersion {
			metadata += n
		}
	}
	for name, want := range replicatedHeaders(info) { //det:ok each is compared
		equal = equal && h.Get(name) == want[0]
		count(name, 1)
	}
	for name := range h { //det:ok counts
		count(name, -1)
	}
	return equal && metadata == 0 && size == info.Size && strings.Trim(h.Get("Etag"), `"`) == info.ETag
}
