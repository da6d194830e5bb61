package objects

import (
	"context"
	"errors"
	"net/http"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/acl"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// requestsMove reports whether a CopyObject request also deletes its source. The extension is a value of a standard
// header, because signatures must cover that header, and because servers without the extension reject the value.
func requestsMove(r *request.Request) bool {
	return r.Headers.Get("X-Amz-Metadata-Directive") == "MOVE"
}

// moveObject handles CopyObject with the directive MOVE.
func (h *Handlers) moveObject(w *response.Writer, r *request.Request, a *access.Authorization, src object.CopySource,
	use bucket.RequestAuthorization, lock object.LockState) error {
	from := &use.Bucket
	isSameObject := from.ID == a.Bucket.ID && src.Key == r.Key
	if isSameObject || src.Version != "" {
		return s3err.New("InvalidRequest", "The source of a move must be another object, without a version ID.")
	}
	for _, name := range []string{"X-Amz-Tagging-Directive", "X-Amz-Checksum-Algorithm", object.HeaderClass,
		request.HeaderRedirect} {
		if r.Headers[name] != nil {
			return s3err.New("InvalidRequest", "A move keeps the object as it is, and does not accept "+name+".")
		}
	}
	if usesSSEC(r) {
		return s3err.New("InvalidRequest", "A move does not support SSE-C: copy and delete the object instead.")
	}

	tags := a.LazyTags(from, src.Key, "")
	if err := h.authorizeMove(r, a, src.Key, tags, &use); err != nil {
		return err
	}

	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	move := object.MoveRequest{FromBucket: from, From: src.Key, To: r.Key, Condition: r.Condition, Lock: lock}
	move.Prepare = func(source object.Info) ([]object.Header, error) {
		if err := src.Check(source); err != nil {
			return nil, err
		}
		if err := a.RecheckIfTagsChanged(from, "s3:DeleteObject", &source, tags); err != nil {
			return nil, err
		}
		headers, err := movedHeaders(r, a, from, &source)
		if err != nil {
			return nil, err
		}
		if from.ID != a.Bucket.ID {
			headers = ingest.WithDefaultClass(a, headers)
		} else if !from.Trash || move.IsRename(from, source.Size) {
			return headers, reservation.ReserveMove(&source, headers)
		}
		return headers, reservation.ReserveObject(headers, source.Size)
	}

	var info object.Info
	err := ingest.RunCopy(w, a, use, func(ctx context.Context) (err error) {
		info, err = a.Objects.Copier().Move(ctx, &a.Bucket, move)
		return err
	})
	if errors.Is(err, object.ErrSourceChanged) {
		return s3err.Wrap("ConditionalRequestConflict", "The source changed while it was being moved, and was "+
			"kept. The target has its earlier state.", err)
	} else if errors.Is(err, object.ErrOldNullVersion) {
		return s3err.Wrap("InvalidRequest", "The move would destroy an old version of the source or the target, "+
			"because versioning is suspended. Enable versioning, or delete that version.", err)
	} else if err != nil {
		return ingest.CopySourceError(err, &src)
	}

	// The audit log would otherwise show only a copy, and miss the deletion.
	if h.Audit != nil {
		e := w.AuditEntry()
		e.Operation, e.Status = "DeleteObject", http.StatusNoContent
		e.Bucket = from.Name
		e.Object = string(src.Key)
		e.Source = ""
		h.Audit(e)
	}
	return sendCopyResult(w, a, &info)
}

// authorizeMove checks the requirements that a move adds to a copy, and extends use so that the move is canceled if
// the permission to delete is revoked.
func (h *Handlers) authorizeMove(r *request.Request, a *access.Authorization, source object.Key,
	tags *access.ObjectTags, use *bucket.RequestAuthorization) error {
	// The response reveals whether the target was equal to the source.
	if err := a.Require("s3:GetObject"); err != nil {
		return err
	}

	mayRead := use.Allowed
	if err := a.Evaluate(&use.Bucket, "s3:DeleteObject", source, r.Headers, tags); err != nil {
		return err
	}
	use.Allowed = func(who *identity.Caller, b *bucket.Bucket) bool {
		return mayRead(who, b) &&
			a.EvaluateFor(who, b, "s3:DeleteObject", source, r.Headers, tags.Snapshot()) == nil
	}

	// A running import would bring the source back, and may not have copied an existing target yet.
	if err := h.Imports.CheckDeletion(r.Context, r, &use.Bucket, source); err != nil {
		return err
	}
	return h.Imports.CheckImported(r, a, &a.Bucket, r.Key)
}

// movedHeaders returns the source's headers with the request's ACL. Unlike a copy, a move keeps the storage class
// and the redirect location, so the policy must allow an upload that sets them.
func movedHeaders(r *request.Request, a *access.Authorization, from *bucket.Bucket,
	source *object.Info) ([]object.Header, error) {
	tags, err := copiedTags(r, a, from, "", source)
	if err != nil {
		return nil, err
	}
	fields := headersWithTags(r, tags)
	for _, h := range source.Headers {
		if h.Name == request.HeaderRedirect || (h.Name == object.HeaderClass && h.Value != a.Bucket.StorageClass) {
			fields[h.Name] = []string{h.Value}
		}
	}
	if err := a.RequireWithHeaders("s3:PutObject", fields); err != nil {
		return nil, err
	}
	return acl.ApplyToNewObject(r, a, source.Headers)
}
