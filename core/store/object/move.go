package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
)

// Terms used in this file:
//
//   - A copy by reference shares the blocks of its source. It adds its own references, which keep them from
//     being freed.
//   - A head identifies one state of a key's row. Every write and every change of metadata produces a new
//     one.
//   - A place is a bucket for the files of a user or a group. If it has a trash, deleted and replaced files
//     remain for a while as noncurrent versions.
//   - The null version is the one version of a key that was written while versioning was off or suspended.

// ErrSourceChanged means that a move stored its copy, but kept the source because it was written meanwhile.
var ErrSourceChanged = errors.New("the source changed while it was being moved")

// ErrOldNullVersion means that a move was refused because it would have destroyed a noncurrent version.
var ErrOldNullVersion = errors.New("the key has an old null version, and versioning is suspended")

// MoveRequest describes a move of the current version of an object.
type MoveRequest struct {
	FromBucket *bucket.Bucket
	From, To   Key
	// Prepare is called with the source before anything is written. It returns the headers of the copy, or an
	// error that cancels the move.
	Prepare func(source Info) ([]Header, error)
	// Condition applies to the object at To. If it is not set, To must be free. Unless Condition.Absent is set, an
	// object that is equal to the copy is also accepted, and is written again.
	Condition Condition
	// Lock is the retention and legal hold of the copy, as in WriteOptions.
	Lock LockState
}

// IsRename reports whether a move of size bytes to bucket b stays within a place with a trash, and leaves nothing in
// that trash.
//
// The target must be a path that members can open. Browsers and file systems resolve the segments "", "." and "..",
// and take a key that ends in a slash for a folder, so a move to such a key would be as good as a permanent deletion.
func (m MoveRequest) IsRename(b *bucket.Bucket, size int64) bool {
	path := string(m.To)
	if size == 0 {
		path = strings.TrimSuffix(path, "/")
	}
	isUnusable := func(segment string) bool { return segment == "" || segment == "." || segment == ".." }
	return b.Trash && b.ID == m.FromBucket.ID && !slices.ContainsFunc(strings.Split(path, "/"), isUnusable)
}

// Move copies an object of any size to bucket b by reference, and then deletes the source if it is still in the
// state that was copied. It is not atomic: a failure may leave both objects, and repeating the call without
// Condition.Absent finishes it.
// If IsRename holds, it also removes the version that it has copied.
//
// Errors: as Copy; ErrLocked, ErrOldNullVersion, ErrSourceChanged. ErrNoSuchKey always refers to the source, and
// ErrPrecondition to the target.
// Source: DESIGN.md, "Moves".
func (c Copier) Move(ctx context.Context, b *bucket.Bucket, m MoveRequest) (Info, error) {
	if err := cmp.Or(CheckKey(m.To), c.s.space.CheckRowFits(model.PartitionKeyOf(b.ID))); err != nil {
		return Info{}, err
	}

	// Whatever the bucket's consistency level is, a stale read must not bring back a deleted object.
	c = c.s.atLevel(table.Monotonic).Copier()
	source, err := c.s.get(ctx, m.FromBucket.ID, m.From, GetOptions{}, false)
	if err != nil {
		return Info{}, err
	}
	defer source.Close()

	// The source's lock is checked before anything is written, so that a move that cannot finish leaves no copy.
	if err := source.version.Lock.CheckDelete(c.s.retention.readClocks(), false); err != nil {
		return Info{}, fmt.Errorf("object %s: %w", model.QuoteKey(m.From), err)
	}
	copied := source.version
	if copied.Headers, err = m.Prepare(source.Info()); err != nil {
		return Info{}, err
	}

	// The copy and the deletion could each destroy an old version that the client has not asked to remove, so
	// both keys are checked before either is written.
	if err := cmp.Or(c.checkNullVersion(ctx, m.FromBucket, m.From), c.checkNullVersion(ctx, b, m.To)); err != nil {
		return Info{}, err
	}

	// The copy is always conditional, so that it cannot replace an object that appears after the target was
	// found free.
	condition, err := c.chooseTargetCondition(ctx, b.ID, m, copied)
	if err != nil {
		return Info{}, err
	}
	w := newObjectWrite(b, m.To, WriteOptions{Condition: condition, Lock: m.Lock, Cause: model.CauseCopy})
	renames := m.IsRename(b, copied.Size)
	if renames {
		// The source version will be removed, so the copy keeps the record from which a restore finds its old
		// key.
		w.former = source.version.FormerVersionsOfCopy(m.From)
	}
	info, err := c.copyByReference(ctx, w, source, copied)
	if errors.Is(err, model.ErrStateChanged) || errors.Is(err, ErrNoSuchKey) {
		// The target has changed since it was read. ErrNoSuchKey would wrongly blame the source.
		return Info{}, fmt.Errorf("object %s: %w", model.QuoteKey(m.To), ErrConflict)
	} else if err != nil {
		return Info{}, err
	}

	// The source is deleted only now that the target is durable, so a crash leaves both objects rather than neither.
	// Its references also had to keep the blocks alive until the copy had added its own.
	//
	// The ETag would not do as the condition: it survives a change of the tags, and a rewrite of the same bytes.
	unchanged := Condition{ETag: "*", expectedHead: source.version.Head()}
	removal := RemoveRequest{Key: m.From, Condition: unchanged, renamed: renames}
	ctx = table.WithoutThrottle(ctx) // a move that is half done should not be held back
	switch err := c.s.removeIf(ctx, m.FromBucket, removal).Err; {
	case err == nil && renames:
		// The delete marker has put the source in the trash, where a renamed file does not belong.
		c.dropCopiedVersion(ctx, b, m.From, source.version)
		return info, nil
	case err == nil, errors.Is(err, ErrNoSuchKey):
		// If another request has deleted the source, the result is the same.
		return info, nil
	case errors.Is(err, model.ErrStateChanged):
		return Info{}, fmt.Errorf("object %s: %w", model.QuoteKey(m.From), ErrSourceChanged)
	default:
		// The copy exists, so the error must not claim that the move had no effect.
		return Info{}, quorum.WrapPartialFailure("move of object "+model.QuoteKey(m.From), err)
	}
}

// dropCopiedVersion removes a noncurrent version of which the caller has just stored a copy in the same place. A
// failure is harmless, because the version then stays in the trash until it expires.
func (c Copier) dropCopiedVersion(ctx context.Context, b *bucket.Bucket, k Key, v model.Version) {
	r := NoncurrentRemoval(k, v.RowVersionID())
	r.onlyDuplicateOf = &v
	if err := c.s.Remove(ctx, b, []RemoveRequest{r})[0].Err; err != nil {
		c.s.env.Debug("failed to remove a version that was moved; it stays in the trash", "err", err)
	}
}

// MoveToFront makes a noncurrent version in a place with a trash current. It stores a copy and removes the original,
// so that it needs no quota. Unless replace is set, the key must have no current object. It does nothing if the
// current object equals the version.
//
// Errors: as Copy; ErrPrecondition; ErrLocked if the original could not be removed.
func (c Copier) MoveToFront(ctx context.Context, b *bucket.Bucket, k Key, version string, replace bool) error {
	c = c.s.atLevel(table.Monotonic).Copier()
	current, err := c.s.readCurrentVersion(ctx, b.ID, k)
	if err != nil {
		return err
	}
	source, err := c.s.get(ctx, b.ID, k, GetOptions{Version: version}, false)
	if err != nil {
		return err
	}
	defer source.Close()

	condition := Condition{Absent: true}
	if current.Exists() && current.IsDuplicateOf(source.version) {
		return nil
	} else if current.Exists() && replace {
		condition = Condition{ETag: "*", expectedHead: current.Head()}
	}
	if err := source.version.Lock.CheckDelete(c.s.retention.readClocks(), false); err != nil {
		return fmt.Errorf("object %s: %w", model.QuoteKey(k), err)
	}

	w := newObjectWrite(b, k, WriteOptions{Condition: condition, Cause: model.CauseCopy})
	w.former = source.version.FormerVersionsOfCopy(k)
	_, err = c.copyByReference(ctx, w, source, source.version)
	if errors.Is(err, model.ErrStateChanged) || errors.Is(err, ErrNoSuchKey) {
		return fmt.Errorf("object %s: %w", model.QuoteKey(k), ErrConflict)
	} else if err == nil {
		c.dropCopiedVersion(table.WithoutThrottle(ctx), b, k, source.version)
	}
	return err
}

// chooseTargetCondition returns the condition under which a move may store its copy.
//
// A target that equals the copy, as after an interrupted move, is written again. If the move relied on it instead,
// a concurrent move in the opposite direction could rely on the source, and together they would delete both.
// Condition.Absent forbids that write, since policies rely on it for write-once objects, so such a move fails.
func (c Copier) chooseTargetCondition(ctx context.Context, b bucket.BucketID, m MoveRequest,
	copied model.Version) (Condition, error) {
	target, f, err := c.s.readExistingVersion(ctx, b, m.To, "", model.FetchObjectArgs{})
	if err == nil {
		f.Close()
		if !m.Condition.Absent && target.IsDuplicateOf(copied) {
			return Condition{ETag: "*", expectedHead: target.Head()}, nil
		}
	} else if !errors.Is(err, ErrNoSuchKey) {
		return Condition{}, err
	}
	requested := Condition{Absent: m.Condition.ETag == "", ETag: m.Condition.ETag}
	if requested.Check(m.To, target.ETag.String()) != nil {
		return Condition{}, fmt.Errorf("object %s: %w", model.QuoteKey(m.To), ErrPrecondition)
	}
	return requested, nil
}

// checkNullVersion returns ErrOldNullVersion if writing or deleting key k would destroy a noncurrent version. While
// versioning is suspended, both replace the null version, wherever it lies in the key's history.
func (c Copier) checkNullVersion(ctx context.Context, b *bucket.Bucket, k Key) error {
	if b.Versioning != bucket.Suspended {
		return nil
	}
	null, err := c.identifyVersion(ctx, b, k, NullVersion)
	if err != nil {
		return err
	}
	if null == (VersionID{}) {
		return nil
	}

	// A concurrent write may have replaced the null version since, so the current version is judged by its name.
	current, err := c.s.readCurrentVersion(ctx, b.ID, k)
	if err != nil {
		return err
	}
	if current.Versioning != bucket.Versioned {
		return nil
	}

	// An older version also becomes current when a concurrent request deletes the null version.
	again, err := c.identifyVersion(ctx, b, k, NullVersion)
	if err != nil {
		return err
	}
	if again != null {
		return nil
	}
	return fmt.Errorf("object %s: %w", model.QuoteKey(k), ErrOldNullVersion)
}

// identifyVersion returns the internal ID of the version that Head finds, or the zero ID if there is no such object.
func (c Copier) identifyVersion(ctx context.Context, b *bucket.Bucket, k Key, version string) (VersionID, error) {
	info, err := c.s.Head(ctx, b.ID, k, version)
	if errors.Is(err, ErrNoSuchKey) || errors.Is(err, ErrNoSuchVersion) || errors.Is(err, ErrDeleteMarker) {
		return VersionID{}, nil
	}
	return info.Version, err
}
