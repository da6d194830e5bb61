package s3

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"
	"unicode"

	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/rt"
	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

const (
	// downloadsMax bounds the downloads from sources, which last as long as their clients like. The rest of a
	// node's 32 outbound connections stays free for short requests.
	downloadsMax = 24
	// downloadWait is how long a download waits for its turn.
	downloadWait = 20 * time.Second
)

// checkReadThroughOff lets only owners write without the checks of a read-through, and not those who
// have a presigned URL of an owner.
func (c *call) checkReadThroughOff() error {
	if c.bucket.Source == nil || !c.op.writes || c.sourceOf(&c.bucket) != nil {
		return nil
	}
	if g, _ := c.bucket.Grant(c.signer.ID); g.Owner && c.verified.Link == "" {
		return nil
	}
	return refuse("AccessDenied", "Only a key with the grant owner may write with read-through off.")
}

// sourceOf returns a client of the source of a bucket's import; nil if the request has no read-through. The
// source is only read. Its own read-through is off, so that no request goes in a circle.
func (c *call) sourceOf(b *bucket.Bucket) *s3client.Bucket {
	s := b.Source
	if s == nil || c.fields.Get(s3client.HeaderReadThrough) == "off" {
		return nil
	}
	return &s3client.Bucket{Env: c.h.env, HTTP: c.h.outbound, Endpoint: s.Endpoint, Name: s.Bucket,
		Region: s.Region, Key: s.Key, Secret: s.Secret, NoReadThrough: true,
		RefuseDotSegments: !s.AllowDotSegments}
}

// errSource refuses a request whose answer depends on a source that failed.
func errSource(cause error) error {
	if errors.Is(cause, s3client.ErrDotSegment) {
		return refuseCause("InvalidRequest",
			"The bucket is being imported, and "+s3client.ErrDotSegment.Error()+".", cause)
	}
	return refuseCause("ServiceUnavailable", "The bucket is being imported, and its source failed.", cause)
}

// errNotImported refuses a request that needs the object here.
func errNotImported() error {
	return refuse("ServiceUnavailable",
		"The object is not imported yet. Until it is, it can only be read or replaced.")
}

// readThrough runs an operation in a bucket that is being imported. It never says that an object is missing
// which the source has.
func (c *call) readThrough(from *s3client.Bucket) error {
	if c.opID == opDeleteObject {
		if err := checkDeletion(c.ctx, from, c.key); err != nil {
			return err
		}
	}
	err := c.op.run(c)
	if !errors.Is(err, object.ErrNoSuchKey) || c.version != "" || c.at != atObject ||
		c.opID == opCopyObject || c.opID == opUploadPartCopy {
		return err
	}
	h, size, failed := from.Head(c.ctx, string(c.key), "")
	switch {
	case s3client.Absent(failed):
		return err
	case failed != nil || size < 0:
		return errSource(failed)
	case c.opID != opGetObject && c.opID != opHeadObject:
		return errNotImported()
	}
	info, err := c.sourceInfo(from, h, size)
	if err != nil {
		return errSource(err)
	}
	return c.answerFrom(from, &info)
}

// sourceInfo describes an object of the source. It has its tags if the policy asks for them.
func (c *call) sourceInfo(from *s3client.Bucket, h http.Header, size int64) (info object.Info, err error) {
	modified, err := http.ParseTime(h.Get("Last-Modified"))
	if err != nil {
		return info, err
	}
	info = object.Info{Key: c.key, Size: size, ETag: unquoted(h.Get("Etag")), Stamp: hlc.At(modified)}
	h.Del(object.HeaderClass) // as in its copy
	if info.Headers, err = keptOf(h); err != nil || !c.judged.done {
		return info, err
	}
	tags, err := from.Tags(c.ctx, string(c.key), "")
	if len(tags) > 0 {
		info.Headers = append(info.Headers, object.Header{Name: object.HeaderTagging, Value: tags.String()})
	}
	if s3client.Unsupported(err) {
		err = nil
	}
	return info, err
}

// answerFrom answers GetObject or HeadObject from the source.
func (c *call) answerFrom(from *s3client.Bucket, info *object.Info) error {
	s, err := c.span()
	if err != nil {
		return err
	}
	if s.part > 0 || c.ssec != nil {
		return errNotImported()
	}
	e, err := c.extentOf(nil, info, s)
	if err != nil {
		return err
	}
	if c.opID == opHeadObject || e.length == 0 {
		c.describe(info, s, e)
		return nil
	}
	wait, cancel := c.h.env.WithTimeout(c.ctx, downloadWait)
	defer cancel()
	if err := c.h.downloads.Acquire(wait, limit.Of(c.ctx)); err != nil {
		return refuse("SlowDown", "The bucket is being imported, and too many downloads need its source.")
	}
	defer c.h.downloads.Release(limit.Of(c.ctx), 1)
	v := &s3client.Version{Key: string(c.key), ETag: info.ETag}
	err = from.Get(c.ctx, v, e.off, e.length, func(body io.Reader) error {
		c.describe(info, s, e)
		return c.copy(body, e.length)
	})
	if err != nil && c.status == 0 {
		return errSource(err)
	}
	return err
}

// refuseIfThere returns refusal if the source has a key.
func refuseIfThere(ctx context.Context, from *s3client.Bucket, key object.Key, refusal error) error {
	switch _, _, err := from.Head(ctx, string(key), ""); {
	case s3client.Absent(err):
		return nil
	case err != nil:
		return errSource(err)
	}
	return refusal
}

// checkImported refuses a condition on an object, or a copy of one, that only the source has.
func (c *call) checkImported(b *bucket.Bucket, key object.Key) error {
	from := c.sourceOf(b)
	if from == nil {
		return nil
	}
	if _, err := c.h.objects.Head(c.ctx, b.ID, key, ""); !errors.Is(err, object.ErrNoSuchKey) {
		return err
	}
	return refuseIfThere(c.ctx, from, key, errNotImported())
}

// checkDeletion refuses to delete an object that would come back.
func checkDeletion(ctx context.Context, from *s3client.Bucket, key object.Key) error {
	return refuseIfThere(ctx, from, key, refuse("InvalidBucketState",
		"The bucket is being imported, and its source has this object: delete it after the import."))
}

// deletable returns those of the listed objects that pass checkDeletion. The others fail.
func (c *call) deletable(list *deleteList, which []int, done []deletion) (left []int) {
	from := c.sourceOf(&c.bucket)
	if from == nil {
		return which
	}
	ended := rt.Each(c.ctx, c.h.env, "ask the source", matchTasks, len(which),
		func(ctx context.Context, n int) error {
			if err := checkDeletion(ctx, from, object.Key(list.objects[which[n]].key)); err != nil {
				done[which[n]].failure = classify(err, true)
			}
			return nil
		})
	for _, i := range which {
		if ended != nil {
			done[i].failure = classify(errSource(ended), true)
		} else if done[i].failure == nil {
			left = append(left, i)
		}
	}
	return left
}

// emptyPagesMax bounds the pages of a source that bring nothing, for one page of a listing.
const emptyPagesMax = 100

// listThrough adds the objects of the source to a page.
func (c *call) listThrough(here object.Page, q object.ListQuery) (object.Page, error) {
	from := c.sourceOf(&c.bucket)
	if from == nil {
		return here, nil
	}
	after, prefix, err := q.Start()
	if err != nil {
		return here, err
	}
	by := s3client.Query{Prefix: q.Prefix, Delimiter: q.Delimiter, After: after, Max: q.Max}
	if prefix {
		by.After += string(unicode.MaxRune)
	}
	for range emptyPagesMax {
		listed, err := from.ListBy(c.ctx, by)
		if err != nil {
			return here, errSource(err)
		}
		if prefix && len(listed.Prefixes) > 0 && listed.Prefixes[0] == after {
			listed.Prefixes = listed.Prefixes[1:]
		}
		if there := pageOf(listed); there.NextKey != "" || !there.Truncated {
			return here.Merge(there, q.Max), nil
		}
		by.Marker = listed.NextKey
	}
	return here, errSource(errors.New("its listing has only empty pages"))
}

// pageOf returns a page of the source as one of this store.
func pageOf(listed s3client.Page) object.Page {
	page := object.Page{Prefixes: listed.Prefixes, Truncated: listed.NextKey != ""}
	for _, v := range listed.Versions {
		page.Entries = append(page.Entries, object.Entry{Key: object.Key(v.Key), Size: v.Size, ETag: v.ETag,
			Modified: v.LastModified, Class: object.Standard})
		page.NextKey = v.Key
	}
	for _, prefix := range listed.Prefixes {
		page.NextKey = max(page.NextKey, prefix)
	}
	return page
}
