package trashapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"granary/core/api/admin/route"
	"granary/core/api/admin/subject"
	"granary/core/api/audit"
	"granary/core/rt"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/service/trash"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

const (
	// restoreMax is the number of files in one request, and restoreConcurrency the number that is restored at a time.
	restoreMax, restoreConcurrency = 100, 16
	// restoreTimeout limits the time spent on one file.
	restoreTimeout = 10 * time.Minute
)

// Handler serves the operations on a trash. Its fields must not change once it is in use. It is safe for concurrent
// use.
type Handler struct {
	*subject.Dependencies
}

// Access is the trash in a request's path, together with the caller.
type Access struct {
	trash.Trash
	person     *identity.Caller // nil for an operator's request
	connection policy.Request
}

// openTrash looks up the trash in a request's path. person is nil for an operator's request.
func (h *Handler) openTrash(r route.Request, person *identity.Caller) (Access, error) {
	b, err := h.Buckets.ByName(r.Ctx, r.HTTP.PathValue("name"))
	switch {
	case err != nil:
		return Access{}, err
	case person != nil && !b.IsVisibleTo(person):
		return Access{}, errForbidden("you have no access to %s", b.Name)
	case !b.Trash:
		return Access{}, &route.Error{
			Status:  http.StatusConflict,
			Code:    "no_trash",
			Message: b.Name + " has no trash",
			Hint:    "an operator can give a place one: granary place trash enable " + b.Name,
		}
	}

	b.BypassTrash = true // canEmpty takes its place, and the policies still apply
	var mover trash.Mover = h.Objects.Copier()
	if person != nil {
		mover = memberMover{h.Objects}
	}
	return Access{
		Trash:      trash.Trash{Env: h.Env, Objects: h.Objects, Mover: mover, Bucket: &b},
		person:     person,
		connection: policy.DescribeConnection(r.HTTP, h.Env.Wall()),
	}, nil
}

// AsOperator adapts an operation on a trash to a request of an operator.
func AsOperator[In, Out any](
	handle func(Access, route.Request, In) (Out, error)) func(*Handler, route.Request, In) (Out, error) {
	return func(h *Handler, r route.Request, in In) (out Out, err error) {
		a, err := h.openTrash(r, nil)
		if err != nil {
			return out, err
		}
		return handle(a, r, in)
	}
}

// AsPerson adapts an operation on a trash to a request of the person who has signed in.
func AsPerson[In, Out any](
	handle func(Access, route.Request, In) (Out, error)) func(*Handler, route.Request, In) (Out, error) {
	return func(h *Handler, r route.Request, in In) (out Out, err error) {
		person, err := h.Auth.FindPerson(r.Ctx, r.HTTP)
		if err != nil {
			return out, err
		}
		a, err := h.openTrash(r, person)
		if err != nil {
			return out, err
		}
		return handle(a, r, in)
	}
}

func errForbidden(format string, args ...any) error {
	return route.Forbidden(fmt.Sprintf(format, args...), "")
}

// allows reports whether the caller may perform an S3 action on an object.
func (a Access) allows(action policy.Action, k object.Key) bool {
	a.connection.Action, a.connection.Object = action, string(k)
	return a.person == nil || a.Bucket.Decide(a.person, a.connection).Allowed
}

// allowsVersion is allows for a version, or for the current file if version is empty. It reads the tags of that only if
// a policy refers to them. A delete marker and a missing version have none.
func (a Access) allowsVersion(ctx context.Context, k object.Key, version string, actions ...policy.Action) (bool,
	error) {
	var tags tagging.Set
	var isRead bool
	var err error
	a.connection.Tags = func() tagging.Set {
		if !isRead {
			tags, err = a.readTags(ctx, k, version)
			isRead = true
		}
		return tags
	}
	denied := slices.ContainsFunc(actions, func(action policy.Action) bool { return !a.allows(action, k) })
	return !denied && err == nil, err
}

func (a Access) readTags(ctx context.Context, k object.Key, version string) (tagging.Set, error) {
	info, err := a.Objects.Head(ctx, a.Bucket.ID, k, version)
	switch {
	case errors.Is(err, object.ErrNoSuchKey), errors.Is(err, object.ErrNoSuchVersion),
		errors.Is(err, object.ErrDeleteMarker):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return tagging.Parse(object.TaggingOf(info.Headers))
}

// canEmpty reports whether the caller is an operator, the owner of a private place, or was named by an operator.
func (a Access) canEmpty(ctx context.Context) bool {
	if a.person == nil {
		return true
	}
	scope, _ := route.ParseScope(route.SessionScope(ctx, a.person))
	return scope >= route.ScopeKeys || a.Bucket.MayEmptyTrash(a.person)
}

// checkCanList checks that the caller may list the versions under a prefix.
func (a Access) checkCanList(prefix string) error {
	a.connection.Param = func(name string) (string, bool) { return prefix, name == "prefix" }
	if !a.allows("s3:ListBucketVersions", "") {
		return errForbidden("you may not see the trash of %s", a.Bucket.Name)
	}
	return nil
}

// ListFiles returns one page of the trash.
func (a Access) ListFiles(r route.Request, q TrashQuery) (TrashPage, error) {
	if err := a.checkCanList(q.Prefix); err != nil {
		return TrashPage{}, err
	}
	files, next, err := a.List(r.Ctx, q.Prefix, q.From)
	page := TrashPage{Files: []TrashedFile{}, Next: next, CanEmpty: a.canEmpty(r.Ctx)}
	for _, f := range files {
		page.Files = append(page.Files, TrashedFile{
			FileVersion: FileVersion{Key: string(f.Key), Version: f.Version},
			Size:        f.Size,
			Time:        f.Since,
			Deleted:     f.Deleted,
		})
	}
	return page, mapCursorError(err)
}

func mapCursorError(err error) error {
	if errors.Is(err, trash.ErrBadCursor) {
		return route.BadRequest("from: want the field next of the previous response")
	}
	return err
}

// RestoreFiles makes the files that the caller may read and write current again.
func (a Access) RestoreFiles(r route.Request, in RestoreFilesRequest) (out RestoredFiles, err error) {
	if n := len(in.Files); n == 0 || n > restoreMax {
		return out, route.BadRequest("%d files: want 1 to %d", n, restoreMax)
	}
	if in.Undo && in.Replace {
		return out, route.BadRequest("undo never replaces a file: omit replace")
	}
	failures := make([]error, len(in.Files))
	err = rt.Each(r.Ctx, a.Env, "restore", restoreConcurrency, len(in.Files), func(ctx context.Context, i int) error {
		failures[i] = ctx.Err()
		if failures[i] == nil {
			failures[i] = a.restoreFile(in.Files[i], in)
		}
		return nil
	})
	for i, failure := range failures {
		if failure != nil {
			message := a.describeFailure(failure)
			out.Failures = append(out.Failures, RestoreFailure{Key: in.Files[i].Key, Message: message})
		}
	}
	return out, err
}

// restoreFile restores one file. It does not end with the request: since it needs no quota, a client could otherwise
// exceed that by disconnecting between the copy of a version and the removal of the original.
func (a Access) restoreFile(f FileVersion, in RestoreFilesRequest) error {
	k := object.Key(f.Key)
	ctx, cancel := a.Env.WithTimeout(a.Env.Background(), restoreTimeout)
	defer cancel()

	// As in a copy, s3:PutObject is judged by the tags of the file that would be replaced.
	mayRead, errRead := a.allowsVersion(ctx, k, f.Version, "s3:GetObjectVersion")
	mayWrite, errWrite := a.allowsVersion(ctx, k, "", "s3:PutObject")
	if !mayRead || !mayWrite {
		return cmp.Or(errRead, errWrite, error(route.BadRequest("you may not restore it")))
	}
	if in.Undo {
		return a.UndoDeletion(ctx, k, f.Version)
	}
	return a.Restore(ctx, k, f.Version, in.Replace)
}

// metadataQuotasMax is the multiple of its quota that the metadata of a place may reach through restorations.
const metadataQuotasMax = 3

// memberMover limits the restorations of members. Neither deleting nor restoring needs quota, and a restoration that
// copies a version leaves the delete markers behind, so alternating the two would add markers without end.
type memberMover struct{ objects *object.Store }

// MoveToFront is object.Copier.MoveToFront, unless the place has too much metadata. Contents do not count, so that
// members can still restore files after an operator has lowered the quota.
func (m memberMover) MoveToFront(ctx context.Context, b *bucket.Bucket, k object.Key, version string,
	replace bool) error {
	if b.Quota.Bytes > 0 {
		usage, err := m.objects.Usage(ctx, b.ID)
		if err != nil {
			return err
		}
		if usage.Metadata/metadataQuotasMax > b.Quota.Bytes {
			return route.BadRequest("the trash records too many deletions: ask an administrator to restore it")
		}
	}
	return m.objects.Copier().MoveToFront(ctx, b, k, version, replace)
}

// describeFailure explains why a file was not restored, for people who do not know the terms of S3.
func (a Access) describeFailure(err error) string {
	switch {
	case errors.Is(err, object.ErrPrecondition):
		return "another file has its name now"
	case errors.Is(err, object.ErrNoSuchVersion), errors.Is(err, object.ErrNoSuchKey):
		return "it is no longer in the trash"
	case errors.Is(err, trash.ErrOtherDeletion):
		return "it was also deleted or renamed at another time: look for it in the trash"
	case errors.Is(err, object.ErrLocked):
		return "it is locked: download it, and upload it again"
	case errors.Is(err, object.ErrEncrypted):
		return "an app has encrypted it with its own key: restore it with that app"
	}
	return route.ToPublicError(a.Env, err).Message
}

// EmptyPage permanently deletes one page or one file of the trash.
func (a Access) EmptyPage(r route.Request, in EmptyTrashRequest) (EmptiedTrash, error) {
	if !a.canEmpty(r.Ctx) {
		return EmptiedTrash{}, errForbidden("you may not empty the trash of %s: ask an administrator", a.Bucket.Name)
	}
	if err := a.checkCanList(""); err != nil { // the cursor contains a key
		return EmptiedTrash{}, err
	}

	var done trash.Emptied
	var err error
	switch {
	case in.File == nil && in.Before.IsZero():
		return EmptiedTrash{}, route.BadRequest("specify before: the time up to which files are deleted")
	case in.File == nil:
		done, err = a.Empty(r.Ctx, in.Before, in.From, a.canDelete)
	case !in.Before.IsZero() || in.From != "":
		return EmptiedTrash{}, route.BadRequest("file cannot be combined with before or from")
	default:
		done, err = a.deleteFile(r.Ctx, *in.File)
	}
	switch {
	case errors.Is(err, trash.ErrBadCursor):
		return EmptiedTrash{}, mapCursorError(err)
	case errors.Is(err, object.ErrBadKey), errors.Is(err, object.ErrBadVersion):
		return EmptiedTrash{}, route.BadRequest("file: want a key and a version from the listing of the trash")
	}

	// The audit log is off by default. After an error, more files may have been deleted than were counted.
	if done.Files > 0 || err != nil {
		a.Env.Warn("trash emptied", "bucket", a.Bucket.Name, "by", cmp.Or(route.TokenOf(r.HTTP).Name, "operator"),
			"files", done.Files, "bytes", done.Bytes, "interrupted", err != nil)
	}
	return EmptiedTrash(done), err
}

func (a Access) deleteFile(ctx context.Context, f FileVersion) (trash.Emptied, error) {
	switch ok, err := a.canDelete(ctx, object.Key(f.Key), f.Version); {
	case err != nil:
		return trash.Emptied{}, err
	case !ok:
		return trash.Emptied{Kept: 1}, nil
	}
	return a.Delete(ctx, object.Key(f.Key), f.Version)
}

// canDelete reports whether the policies let the caller delete a version permanently.
func (a Access) canDelete(ctx context.Context, k object.Key, version string) (bool, error) {
	return a.allowsVersion(ctx, k, version, "s3:DeleteObject", "s3:DeleteObjectVersion")
}

// AnnotateAudit adds the files that were restored, or the amount that was deleted, to an operation's audit log entry.
func (h *Handler) AnnotateAudit(e *audit.Entry, o route.Outcome) {
	var change map[string]any
	switch in := o.In.(type) {
	case RestoreFilesRequest:
		out, ok := o.Out.(RestoredFiles)
		if !ok || o.Err != nil {
			break // the request may be large, and has not been authorized
		}
		change = map[string]any{"files": in.Files, "failures": out.Failures}
		if in.Undo {
			change["undo"] = true
		}
	case EmptyTrashRequest:
		out, _ := o.Out.(EmptiedTrash)
		change = map[string]any{"files": out.Files, "bytes": out.Bytes}
		if in.File == nil {
			change["before"] = in.Before
		} else { // a refused request may hold values of any length
			e.Object, e.Version = fmt.Sprintf("%.1024s", in.File.Key), fmt.Sprintf("%.1024s", in.File.Version)
		}
	}
	e.Bucket = o.HTTP.PathValue("name")
	if change != nil {
		text, _ := json.Marshal(change) // all values were decoded from JSON, or are integers
		e.Change = string(text)
	}
}
