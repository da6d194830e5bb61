package replication

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"slices"

	"granary/core/lib/rpc"
	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
	"granary/core/store/object"
)

// syncKey brings the destination to the current state of one key. A resumed multipart upload completes with the
// tags and lock that it started with, so a metadata change that accompanies a write needs a second pass.
func (c *bucketReplicator) syncKey(ctx context.Context, it keyChanges) error {
	if err := c.syncKeyOnce(ctx, it); err != nil || len(it.changes) == 1 || !it.metadataChanged() {
		return err
	}
	return c.syncKeyOnce(ctx, it)
}

// syncKeyOnce copies what the destination lacks for one key, and updates or deletes what it already has.
func (c *bucketReplicator) syncKeyOnce(ctx context.Context, it keyChanges) error {
	c.lock.Lock()
	dest := c.dest
	c.lock.Unlock()
	if dest.versions {
		return c.syncVersions(ctx, dest, it)
	}
	key := dest.target.Prefix + string(it.key)
	h, size, err := dest.Head(ctx, key, "")
	found := err == nil
	// A key that cannot be sent counts as absent at the destination, so that deleting it at the source clears
	// it from the backlog.
	if err != nil && !s3client.IsNotFound(err) && !errors.Is(err, s3client.ErrDotSegment) {
		return err
	}
	info, err := c.w.Objects.Head(ctx, c.id, it.key, "")
	switch {
	case errors.Is(err, object.ErrNoSuchKey) && (!found || !dest.target.Deletions):
		return nil
	case errors.Is(err, object.ErrNoSuchKey):
		return dest.Delete(ctx, key, "")
	case err != nil:
		return err
	case found && matchesSource(&info, h, size):
		return c.syncMetadata(ctx, dest, &info, "", h, it.metadataChanged())
	}
	o, err := c.w.Objects.Get(ctx, c.id, it.key, object.GetOptions{})
	if errors.Is(err, object.ErrNoSuchKey) {
		return nil // a later change reports the deletion
	} else if err != nil {
		return err
	}
	defer o.Close()
	return c.putObject(ctx, dest, o, "")
}

// metadataChanged reports whether any of the changes modified tags or the object lock.
func (it keyChanges) metadataChanged() bool {
	return slices.ContainsFunc(it.changes, func(c object.Change) bool { return c.Kind == object.MetadataChanged })
}

// putObject writes an object to the destination with its headers, tags and lock. sourceID is the value of
// headerSourceVersion for a version, and empty otherwise.
func (c *bucketReplicator) putObject(ctx context.Context, dest *destination, o *object.Object, sourceID string) error {
	info := o.Info()
	h := replicatedHeaders(&info)
	if sourceID != "" {
		h.Set(headerSourceVersion, sourceID)
	}
	tags := object.TaggingOf(info.Headers)
	if tags != "" && !dest.noTags.Load() {
		h.Set(object.HeaderTagging, tags)
	}
	if dest.locks {
		setLockHeaders(h, info.Lock, c.w.Env.Wall())
	}
	err := c.uploadObject(ctx, dest, o, h)
	if s3client.IsUnsupported(err) && h.Get(object.HeaderTagging) != "" {
		dest.noTags.Store(true)
		h.Del(object.HeaderTagging)
		err = c.uploadObject(ctx, dest, o, h)
	}
	if err == nil {
		c.w.job.AddDone(1)
	}
	return err
}

// uploadObject sends an object's content in a single request, or as a multipart upload if the source has
// parts.
func (c *bucketReplicator) uploadObject(ctx context.Context, dest *destination, o *object.Object, h http.Header) error {
	info := o.Info()
	if info.Parts > 0 {
		return c.uploadMultipart(ctx, dest, o, h)
	}
	if sum, err := hex.DecodeString(info.ETag); err == nil && len(sum) == md5.Size {
		h.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum))
	}
	body, err := o.Open(rpc.WithPriority(ctx, rpc.Background), 0, info.Size)
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = dest.Put(ctx, dest.target.Prefix+string(info.Key), h, c.w.paceBody(ctx, body), info.Size)
	return err
}

// paceBody returns a reader that keeps an upload within the job's bandwidth limit, and makes it yield to other
// traffic on the uplink.
func (w *Worker) paceBody(ctx context.Context, body io.Reader) io.Reader {
	return w.Endpoint.PaceReader(rpc.WithPriority(ctx, rpc.Background), transfer.Throttle(ctx, w.job, body))
}
