package s3

import (
	"context"
	"errors"
	"net/http"

	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// requestsMove reports whether a CopyObject request also deletes its source. The extension is a value of a standard
// header, because signatures must cover that header, and because servers without the extension reject the value.
func (c *request) requestsMove() bool { return c.headers.Get("X-Amz-Metadata-Directive") == "MOVE" }

// moveObject handles CopyObject with the directive MOVE.
func (c *request) moveObject(src object.CopySource, use bucket.RequestAuthorization) error {
	from := &use.Bucket
	if from.ID == c.bucket.ID && src.Key == c.key || src.Version != "" {
		return newError("InvalidRequest", "The source of a move must be another object, without a version ID.")
	}
	for _, name := range []string{"X-Amz-Tagging-Directive", "X-Amz-Checksum-Algorithm", object.HeaderClass,
		redirectHeader} {
		if c.headers[name] != nil {
			return newError("InvalidRequest", "A move keeps the object as it is, and does not accept "+name+".")
		}
	}
	if c.usesSSEC() {
		return newError("InvalidRequest", "A move does not support SSE-C: copy and delete the object instead.")
	}
	tags := c.lazyTagsOf(from, src.Key, "")
	if err := c.authorizeMove(src.Key, tags, &use); err != nil {
		return err
	}
	move := object.MoveRequest{FromBucket: from, From: src.Key, To: c.key, Replace: c.write.Condition.ETag,
		Lock: c.write.Lock, Prepare: func(source object.Info) ([]object.Header, error) {
			if err := src.Check(source); err != nil {
				return nil, err
			}
			if err := c.reauthorizeIfTagsChanged(from, "s3:DeleteObject", &source, tags); err != nil {
				return nil, err
			}
			headers, err := c.movedHeaders(from, &source)
			if err != nil {
				return nil, err
			}
			if from.ID != c.bucket.ID {
				headers = c.withDefaultClass(headers)
				return headers, c.reserveObjectQuota(headers, source.Size)
			}
			return headers, c.reserveMoveQuota(&source, headers)
		}}
	var info object.Info
	err := c.runCopy(use, func(ctx context.Context) (err error) {
		info, err = c.objects.Move(ctx, &c.bucket, move)
		return err
	})
	if errors.Is(err, object.ErrSourceChanged) {
		return wrapError("ConditionalRequestConflict", "The source changed while it was being moved, and was "+
			"kept. The target has its earlier state.", err)
	} else if errors.Is(err, object.ErrOldNullVersion) {
		return wrapError("InvalidRequest", "The move would destroy an old version of the source or the target, "+
			"because versioning is suspended. Enable versioning, or delete that version.", err)
	} else if err != nil {
		return copySourceError(err, &src)
	}
	if c.h.audit != nil {
		e := c.auditEntry()
		e.Operation, e.Status = "DeleteObject", http.StatusNoContent
		e.Bucket, e.Object, e.Source = from.Name, string(src.Key), ""
		c.h.audit(e)
	}
	return c.sendCopyResult(&info)
}

// authorizeMove checks the requirements that a move adds to a copy, and extends use so that the move is canceled if
// the permission to delete is revoked.
func (c *request) authorizeMove(source object.Key, tags *lazyTags, use *bucket.RequestAuthorization) error {
	// The response reveals whether the target was equal to the source.
	if err := c.authorizeExtraAction("s3:GetObject"); err != nil {
		return err
	}
	mayRead := use.Allowed
	if err := c.evaluatePolicy(&use.Bucket, "s3:DeleteObject", source, c.headers, tags); err != nil {
		return err
	}
	use.Allowed = func(who *identity.Caller, b *bucket.Bucket) bool {
		return mayRead(who, b) &&
			c.authorizeCaller(who, b, "s3:DeleteObject", source, c.headers, tags.snapshot()) == nil
	}

	// A running import would bring the source back, and may not have copied an existing target yet.
	if from := c.importSourceClient(&use.Bucket); from != nil {
		if err := checkNotInSource(c.ctx, from, source); err != nil {
			return err
		}
	}
	return c.checkImported(&c.bucket, c.key)
}

// movedHeaders returns the source's headers with the request's ACL. Unlike a copy, a move keeps the storage class
// and the redirect location, so the policy must allow an upload that sets them.
func (c *request) movedHeaders(from *bucket.Bucket, source *object.Info) ([]object.Header, error) {
	tags, err := c.copiedTags(from, "", source)
	if err != nil {
		return nil, err
	}
	fields := c.headersWithTags(tags)
	for _, h := range source.Headers {
		if h.Name == redirectHeader || h.Name == object.HeaderClass && h.Value != c.bucket.StorageClass {
			fields[h.Name] = []string{h.Value}
		}
	}
	if err := c.authorizeExtraActionWithHeaders("s3:PutObject", fields); err != nil {
		return nil, err
	}
	return c.withRequestedACL(source.Headers)
}

// reserveMoveQuota charges a move within a bucket like an overwrite of its source, so that it needs no free quota
// unless the source is kept as a version. Failing that, it may fit as an overwrite of its target, as a repeated
// move does.
func (c *request) reserveMoveQuota(source *object.Info, headers []object.Header) error {
	if c.h.quotas == nil {
		return nil
	}
	size := quota.Size{Objects: 1, Bytes: source.Size + quota.ObjectMetadataBytes(&c.bucket, c.key, headers)}
	done, err := c.h.quotas.Admit(c.ctx,
		quota.WriteRequest{Bucket: &c.bucket, Replaces: source.Key, Move: true, Size: size})
	if errors.Is(err, quota.ErrExceeded) {
		return c.reserveObjectQuota(headers, source.Size)
	}
	c.releaseQuota = done
	return err
}
