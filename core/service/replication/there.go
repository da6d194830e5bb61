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

// there is the other side.
type there struct {
	s3client.Bucket
	to    bucket.CopyTo
	asked time.Duration // when it was asked what it keeps
	// versions says that it keeps versions of a bucket that does so here, and locks that copies are locked as
	// their originals. summed says that it wants the MD5 of content first, since it locks what it gets.
	versions, locks, summed bool
	// noTags is set once it has refused tags.
	noTags atomic.Bool
}

// askEvery is how often the other side is asked what it keeps.
const askEvery = time.Hour

// meet finds out what the other side keeps, unless that is known.
func (c *copying) meet(ctx context.Context, b *bucket.Bucket) (err error) {
	c.lock.Lock()
	to := c.to
	c.b = *b
	c.lock.Unlock()
	now := c.w.Env.Now()
	if to != nil && to.to == *b.CopyTo && now-to.asked < askEvery {
		return nil
	}
	to = &there{to: *b.CopyTo, asked: now, Bucket: s3client.Bucket{Env: c.w.Env, HTTP: c.w.HTTP,
		Endpoint: b.CopyTo.Endpoint, Name: b.CopyTo.Bucket, Region: b.CopyTo.Region, Key: b.CopyTo.Key,
		Secret: b.CopyTo.Secret, RefuseDotSegments: !b.CopyTo.AllowDotSegments}}
	if b.Versioning != bucket.Unversioned {
		var kept string
		kept, err = to.Versioning(ctx)
		to.versions = kept == s3client.Enabled
	}
	if err == nil {
		to.summed, err = to.KeepsLocks(ctx)
		to.locks = to.summed && to.versions && b.ObjectLock != nil
	}
	if err != nil {
		return err
	}
	c.lock.Lock()
	c.to = to
	c.lock.Unlock()
	return nil
}

// headerVersion is the metadata by which a copy names the version that it is of.
const headerVersion = "X-Amz-Meta-Granary-Version"

// markOf returns the value of headerVersion. Null versions have the same name, one after the other.
func markOf(name string, id object.VersionID) string {
	if name == object.NullVersion {
		return name + "." + id.String()
	}
	return name
}

// headers are those that an object has there, without its tags and lock.
func headers(info *object.Info) http.Header {
	h := http.Header{}
	for _, one := range info.Headers {
		if one.Name != object.HeaderTagging && one.Name != object.HeaderClass { // classes mean others there
			h.Set(one.Name, one.Value)
		}
	}
	h.Del(headerVersion)
	return h
}

// same reports whether the other side has the object as it is here.
func same(info *object.Info, h http.Header, size int64) bool {
	equal, metadata := true, 0
	count := func(name string, n int) {
		if strings.HasPrefix(name, "X-Amz-Meta-") && name != headerVersion {
			metadata += n
		}
	}
	for name, want := range headers(info) { //det:ok each is compared
		equal = equal && h.Get(name) == want[0]
		count(name, 1)
	}
	for name := range h { //det:ok counts
		count(name, -1)
	}
	return equal && metadata == 0 && size == info.Size && strings.Trim(h.Get("Etag"), `"`) == info.ETag
}
