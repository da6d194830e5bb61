package replication

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"net/http"

	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
	"granary/core/store/object"
)

// bring brings the other side to the present state of a key.
func (c *copying) bring(ctx context.Context, it item) error {
	c.lock.Lock()
	to := c.to
	c.lock.Unlock()
	if to.versions {
		return c.bringVersions(ctx, to, it)
	}
	key := to.to.Prefix + string(it.key)
	h, size, err := to.Head(ctx, key, "")
	found := err == nil
	// A key that cannot be sent counts as absent there, so that deleting it here takes it off the list.
	if err != nil && !s3client.Absent(err) && !errors.Is(err, s3client.ErrDotSegment) {
		return err
	}
	info, err := c.w.Objects.Head(ctx, c.id, it.key, "")
	switch {
	case errors.Is(err, object.ErrNoSuchKey) && (!found || !to.to.Deletions):
		return nil
	case errors.Is(err, object.ErrNoSuchKey):
		return to.Delete(ctx, key, "")
	case err != nil:
		return err
	case found && same(&info, h, size):
		return c.amend(ctx, to, &info, "", h, it.amended())
	}
	o, err := c.w.Objects.Get(ctx, c.id, it.key, object.GetOptions{})
	if errors.Is(err, object.ErrNoSuchKey) {
		return nil // there is another change, which says so
	} else if err != nil {
		return err
	}
	defer o.Close()
	return c.put(ctx, to, o, "")
}

// amended reports whether tags or a lock were changed.
func (it item) amended() bool {
	for _, one := range it.changes {
		if one.Kind == object.Amended {
			return true
		}
	}
	return false
}

// put copies an object, or a version of it, whose mark is not empty then.
func (c *copying) put(ctx context.Context, to *there, o *object.Object, mark string) error {
	info := o.Info()
	h := headers(&info)
	if mark != "" {
		h.Set(headerVersion, mark)
	}
	tags := object.TaggingOf(info.Headers)
	if tags != "" && !to.noTags.Load() {
		h.Set(object.HeaderTagging, tags)
	}
	if to.locks {
		lockHeaders(h, info.Lock, c.w.Env.Wall())
	}
	err := c.send(ctx, to, o, h)
	if s3client.Unsupported(err) && h.Get(object.HeaderTagging) != "" {
		to.noTags.Store(true)
		h.Del(object.HeaderTagging)
		err = c.send(ctx, to, o, h)
	}
	if err == nil {
		c.w.job.Add(1)
	}
	return err
}

// send sends an object in one request, or in the parts that it has.
func (c *copying) send(ctx context.Context, to *there, o *object.Object, h http.Header) error {
	info := o.Info()
	if info.Parts > 0 {
		return c.sendParts(ctx, to, o, h)
	}
	if sum, err := hex.DecodeString(info.ETag); err == nil && len(sum) == md5.Size {
		h.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum))
	}
	body, err := o.Open(ctx, 0, info.Size)
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = to.Put(ctx, to.to.Prefix+string(info.Key), h, transfer.Throttle(ctx, c.w.job, body), info.Size)
	return err
}
