package replication

import (
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"granary/core/lib/rpc"
	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// syncKey brings the destination to the current state of one key: it copies what the destination lacks, and
// updates or deletes what it already has.
func (br *bucketReplicator) syncKey(ctx context.Context, it *keyChanges) error {
	br.lock.Lock()
	dest := br.dest
	br.lock.Unlock()
	err := br.checkKeyName(ctx, dest, it.key)
	switch {
	case err != nil:
		return br.unlessDeleted(ctx, dest, it.key, err)
	case dest.versions:
		return br.syncVersions(ctx, dest, it)
	}

	// No later change announces that the current version has caught up with these.
	if slices.ContainsFunc(it.changes, editsVersion) {
		if err := br.w.Objects.FinishVersionChanges(ctx, br.id, it.key); err != nil {
			return err
		}
	}
	err = br.syncCurrent(ctx, dest, it)
	if errors.Is(err, s3client.ErrDotSegment) || errors.Is(err, errMergedKey) {
		return br.unlessDeleted(ctx, dest, it.key, err)
	}
	return err
}

// editsVersion reports whether a change deletes or amends an existing version.
func editsVersion(c changefeed.Change) bool {
	return c.Version != "" && (c.Kind == model.VersionDeleted || c.Kind == model.MetadataChanged)
}

// unlessDeleted returns the reason for which a key could not be sent, unless that reason is permanent and the key
// has no content left to replicate. Deleting such a key at the source therefore clears it from the backlog.
func (br *bucketReplicator) unlessDeleted(ctx context.Context, dest *destination, k object.Key, reason error) error {
	if !isUnsendable(reason) && !s3client.IsPermanentError(reason) {
		return reason
	}
	source := br.newSourceVersionList(k)
	if err := source.readAll(ctx); err != nil {
		return err
	}
	for i, v := range source.versions {
		if !v.Marker && (i == 0 || dest.versions) {
			return reason
		}
	}
	return nil
}

// syncCurrent replicates only the current state of a key. If the key changes meanwhile, another node may have
// replicated and acknowledged the newer state just before this node overwrote it, so the key is queued again.
func (br *bucketReplicator) syncCurrent(ctx context.Context, dest *destination, it *keyChanges) error {
	copied, wrote, err := br.copyCurrent(ctx, dest, it.key, it.changes)
	if !wrote {
		return err
	}
	// A write that has failed may still have been stored.
	now, headErr := br.w.Objects.Head(ctx, br.id, it.key, "")
	if (headErr == nil || errors.Is(headErr, object.ErrNoSuchKey)) && now.Version == copied {
		return err
	}
	return errors.Join(err, br.w.Changes.QueueKey(ctx, br.id, bucket.Replicator, it.key, ""))
}

// copyCurrent makes one attempt to replicate the current state of a key. If it tried to write or delete the
// destination object, it returns the source version, which is zero for a deletion.
func (br *bucketReplicator) copyCurrent(ctx context.Context, dest *destination, k object.Key,
	changes []changefeed.Change) (copied object.VersionID, wrote bool, err error) {
	key := dest.target.Prefix + string(k)
	h, size, headErr := dest.Head(ctx, key, "")
	found := headErr == nil
	if !found && !s3client.IsNotFound(headErr) {
		return copied, false, headErr
	}
	if found {
		if err := dest.checkCase(ctx, k); err != nil {
			return copied, false, err
		}
	}

	info, err := br.w.monotonicObjects().Head(ctx, br.id, k, "")
	switch {
	case errors.Is(err, object.ErrNoSuchKey) && !dest.target.SendsDeletions():
		return copied, false, nil
	case errors.Is(err, object.ErrNoSuchKey) && !found:
		return copied, false, dest.ConfirmAbsence(ctx, key, headErr)
	case errors.Is(err, object.ErrNoSuchKey) && dest.isNewer(h, size, dateAbsence(err, changes)):
		return copied, false, nil // the object was written after the deletion
	case errors.Is(err, object.ErrNoSuchKey):
		if err := br.checkNoPendingCopy(ctx, h, size, ""); err != nil {
			return copied, false, err
		}
		return copied, true, dest.PutDeleteMarker(ctx, key, dest.requireUnchanged(h))
	case err != nil:
		return copied, false, err
	case found && dest.matchesSource(&info, h, size):
		return copied, false, br.syncMetadata(ctx, dest, &info, "", h, changes)
	case found && dest.isAlteredCopy(h, size, &info, changes):
		dest.noteOmitted("headers of objects that have other headers there")
		return copied, false, br.syncMetadata(ctx, dest, &info, "", h, changes)
	case found && s3client.HasOpaqueETag(h):
		dest.Traits.OpaqueETags.Store(true)
	}
	if found && dest.isNewer(h, size, dateState(info.Modified(), changes)) {
		return copied, false, errNewerAtDestination
	}

	o, err := br.w.monotonicObjects().Get(ctx, br.id, k, object.GetOptions{})
	if errors.Is(err, object.ErrNoSuchKey) {
		return copied, false, nil // a later change reports the deletion
	} else if err != nil {
		return copied, false, err
	}
	defer o.Close()

	info = o.Info()
	if found && size > 0 && !hasSameContent(&info, h, size) {
		if err := br.checkNoPendingCopy(ctx, h, size, k); err != nil {
			return copied, false, err
		}
	}
	return info.Version, true, br.putObject(ctx, dest, o, dest.requireUnchanged(h))
}

// monotonicObjects returns the store from which a state is read before it is sent. Another read could return an
// unacknowledged write that is then lost with its only replica, and would stay at the destination.
func (w *Worker) monotonicObjects() *object.Store {
	return w.Objects.WithOptions(table.ReadOptions{Consistency: table.Monotonic})
}

// putObject writes an object to the destination with its headers, date, tags and lock. condition holds the
// conditional headers of the write, if any.
func (br *bucketReplicator) putObject(ctx context.Context, dest *destination, o *object.Object,
	condition http.Header) error {
	info := o.Info()
	h := replicatedHeaders(&info)
	tags := object.TaggingOf(info.Headers)

	// Only content and a type: the response to the upload confirms the whole object, once an earlier object has shown
	// what becomes of the date.
	simple := len(h) == 1 && tags == "" && info.Parts == 0 && info.Lock == object.LockState{} && dest.confirmed.Load()
	dest.recordSourceVersion(h, &info)
	var etag string // other stores differ in the ETags of multipart uploads, and some in all
	isRegular := strings.Contains(info.ETag, "-") == (info.Parts > 0)
	if isRegular && !dest.Traits.OpaqueETags.Load() && (dest.isGranary || (info.Parts == 0 && dest.confirmed.Load())) {
		etag = info.ETag
	}
	dest.recordDate(h, info.Modified(), checksumCopy(dest.target.Prefix+string(info.Key), info.Size, etag))
	if tags != "" && !dest.Traits.NoTags.Load() {
		h.Set(object.HeaderTagging, tags)
	}
	if dest.locks {
		setLockHeaders(h, info.Lock, br.w.Env.Wall())
	}

	err := br.uploadObject(ctx, dest, o, h, condition)
	if s3client.IsUnsupported(err) && h.Get(object.HeaderTagging) != "" {
		dest.Traits.NoTags.Store(true)
		h.Del(object.HeaderTagging)
		err = br.uploadObject(ctx, dest, o, h, condition)
	}
	if err != nil {
		return err
	}
	br.w.job.AddDone(1)
	if simple {
		return nil
	}
	return br.confirmObject(ctx, dest, &info, h)
}

var errNotStored = errors.New("the destination returns other content than was just written")

// confirmObject reads back the metadata of an object that has just been written. Some stores ignore headers or
// tags without an error, and a resumed multipart upload has the tags and lock with which it started.
func (br *bucketReplicator) confirmObject(ctx context.Context, dest *destination, info *object.Info,
	sent http.Header) error {
	h, size, err := dest.Head(ctx, dest.target.Prefix+string(info.Key), "")
	if err != nil {
		return err
	}

	if !hasSameContent(info, h, size) {
		// Stores also differ in how they derive the ETag of a multipart upload from those of its parts.
		recorded := h.Get(s3client.HeaderSourceVersion)
		etagMustMatch := info.Parts == 0 && !s3client.HasOpaqueETag(h)
		if size != info.Size || recorded != "" || etagMustMatch {
			return errNotStored
		}
		dest.Traits.OpaqueETags.Store(true)
	}

	dest.noteDroppedHeaders(sent, h)

	var id string
	if dest.versions {
		id = h.Get("X-Amz-Version-Id")
	}
	if info.Parts == 0 && object.TaggingOf(info.Headers) == "" {
		return br.syncLock(ctx, dest, info, id, h)
	}
	return br.syncMetadata(ctx, dest, info, id, h, []changefeed.Change{{Kind: model.Created}})
}

// noteDroppedHeaders records the headers of a new object that the destination does not return, or returns with another
// value.
func (d *destination) noteDroppedHeaders(sent, stored http.Header) {
	for name := range sent { //det:ok noteOmitted sorts
		value := sent.Get(name)
		switch {
		case isSameValue(stored.Get(name), value), name == "Content-Type" && value == defaultContentType:
		case name == s3client.HeaderOriginalDate:
			d.noteOmitted("dates")
		case isUserMetadata(name):
			d.noteOmitted("user metadata")
		case isReplicatedHeader(name):
			d.noteOmitted(name)
		}
	}
	d.Traits.LearnDefaultHeaders(sent, stored)
	d.confirmed.Store(true)
}

// uploadObject sends an object's content in a single request, or as a multipart upload if the source has
// parts.
func (br *bucketReplicator) uploadObject(ctx context.Context, dest *destination, o *object.Object,
	h, condition http.Header) error {
	info := o.Info()
	if info.Parts > 0 {
		return br.uploadMultipart(ctx, dest, o, h, condition)
	}
	maps.Copy(h, condition)
	if sum, err := hex.DecodeString(info.ETag); err == nil && len(sum) == md5.Size {
		h.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum))
	}

	body, err := o.Open(rpc.WithPriority(ctx, rpc.Background), 0, info.Size)
	if err != nil {
		return err
	}
	defer body.Close()

	key := dest.target.Prefix + string(info.Key)
	source := &sourceReader{Reader: body}
	stored, err := dest.Put(ctx, key, h, br.w.paceBody(ctx, source), info.Size)
	if err == nil && stored.ETag != info.ETag {
		dest.Traits.OpaqueETags.Store(true)
	}
	return source.explain(err)
}

// sourceReader is the body of an upload. It remembers why the source could not be read, which the HTTP client may
// report as a broken connection.
type sourceReader struct {
	io.Reader
	err error
}

// Read implements io.Reader.
func (r *sourceReader) Read(p []byte) (n int, err error) {
	n, r.err = r.Reader.Read(p)
	return n, r.err
}

// explain returns the error of an upload that has ended, or its cause if the source is unreadable.
func (r *sourceReader) explain(err error) error {
	if isUnreadable(r.err) {
		return r.err
	}
	return err
}

// paceBody returns a reader that keeps an upload within the job's bandwidth limit, and makes it yield to other
// traffic on the uplink.
func (w *Worker) paceBody(ctx context.Context, body io.Reader) io.Reader {
	return w.Endpoint.PaceReader(rpc.WithPriority(ctx, rpc.Background), transfer.Throttle(ctx, w.job, body))
}
