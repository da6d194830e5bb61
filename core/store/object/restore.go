package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"granary/core/s3/importstate"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// Terms used in this file:
//
//   - The object row of a key holds its current version. A row or a block is lost if no replica can read it.
//   - A version is listable if it is an object or a delete marker.
//   - The null version is the one version of a key that was written while versioning was off or suspended.
//     Another such write replaces it, even if it is not current.
//   - A restored version is a new write, with a new version ID. In the mode RestoreExact, its field Original
//     records the position (Order) that it had in the saved history. Later versions have higher positions.

// ErrNotRestorable means that a version cannot be restored into a bucket in the requested mode.
var ErrNotRestorable = errors.New("the version cannot be restored")

// Restorer writes versions from a backup, which Store.Export has described, to a Store. Each version takes two calls:
// PlanRestore decides whether it must be written, and Restore writes it. In between, the caller can check quotas or
// end a dry run. It is safe for concurrent use.
type Restorer struct{ s *Store }

// Restorer returns a Restorer that writes to s.
func (s *Store) Restorer() Restorer { return Restorer{s} }

// RestoreMode selects what the restore of a version may change. Source: DESIGN.md, "Restoring a backup".
type RestoreMode string

// Modes of a restore.
const (
	// RestoreExact appends a version or a delete marker to a history that is being rebuilt, oldest first.
	RestoreExact RestoreMode = "exact"
	// RestoreMissing writes a private current object if the key has none, or has this one but has lost its data.
	RestoreMissing RestoreMode = "missing"
	// RestoreReplace is like RestoreMissing, but also overwrites a different object, or one with a damaged block.
	RestoreReplace RestoreMode = "replace"
	// RestoreRepair is RestoreReplace for a caller that has read wrong content despite the right ETag.
	RestoreRepair RestoreMode = "repair"
)

// RestoreOutcome is the effect of the restore of a version.
type RestoreOutcome string

// Outcomes of a restore.
const (
	Restored  RestoreOutcome = "restored"  // it was missing or lost
	Replaced  RestoreOutcome = "replaced"  // it has overwritten something else
	Unchanged RestoreOutcome = "unchanged" // it was already there
	Kept      RestoreOutcome = "kept"      // something else is there, and stays
)

// RestorePlan is the decision how to restore a version, given the state of its key.
type RestorePlan struct {
	Outcome RestoreOutcome
	version ExportedVersion
	write   objectWrite
}

// Writes reports whether the plan must be passed to Restorer.Restore.
func (p *RestorePlan) Writes() bool { return p.Outcome == Restored || p.Outcome == Replaced }

// requireState makes the write fail unless the object row still holds current.
func (p *RestorePlan) requireState(current model.Version) {
	p.write.Condition = Condition{Absent: true, expectedHead: current.Head()}
	if current.Exists() {
		p.write.Condition = Condition{ETag: "*", expectedHead: current.Head()}
	}
}

// PlanRestore decides how to restore v, and changes nothing.
//
// Errors: ErrNotRestorable, ErrBadKey, *quorum.Error.
// Cost: 1 or 2 round trips. Except in RestoreExact, it reads all of a current object that has the ETag of v.
func (r Restorer) PlanRestore(ctx context.Context, b *bucket.Bucket, v ExportedVersion, mode RestoreMode) (
	p *RestorePlan, err error) {
	p = &RestorePlan{
		version: v,
		write:   newObjectWrite(b, v.Key, WriteOptions{Lock: v.Lock, Modified: v.Modified.Unix()}),
	}
	p.write.restoreMode = mode
	if mode == RestoreExact {
		p.Outcome, err = r.planHistoryEntry(ctx, b, p)
	} else {
		p.Outcome, err = r.planCurrentObject(ctx, b, p, mode)
	}
	return p, err
}

// planHistoryEntry returns the outcome for the mode RestoreExact, and fills in p.write. The caller restores
// the versions of a key oldest first, and may start over after an interruption.
func (r Restorer) planHistoryEntry(ctx context.Context, b *bucket.Bucket, p *RestorePlan) (RestoreOutcome, error) {
	v := &p.version
	w := &p.write

	// The bucket must be able to hold the version as it was. A history can mix the null version with others,
	// so each is written under the versioning state that produces its kind, whichever state the bucket has
	// now.
	isNull := v.Version == NullVersion
	switch {
	case b.Versioning == bucket.Unversioned && (!isNull || v.Marker):
		return "", fmt.Errorf("%w: bucket %s has no versioning", ErrNotRestorable, b.Name)
	case b.ObjectLock == nil && v.Lock != (LockState{}):
		return "", fmt.Errorf("%w: bucket %s has no object lock", ErrNotRestorable, b.Name)
	case !isNull:
		w.versioning = bucket.Versioned
	case b.Versioning != bucket.Unversioned:
		w.versioning = bucket.Suspended
	}
	w.former = v.Former
	w.original = &model.OriginalWrite{Order: v.Order.Bytes(), Written: v.FirstWritten.UnixMilli()}

	// The current version shows how far an earlier restore has come, so no separate record of progress is
	// needed. The write requires that same state, and so cannot overwrite a concurrent write.
	current, err := r.s.readCurrentVersion(ctx, b.ID, v.Key)
	p.requireState(current)
	switch {
	case err != nil:
		return Restored, err
	case !current.IsListable():
		return Restored, nil
	case current.Original == nil:
		// A client has written the key, and a saved version must not hide that newer data.
		return Kept, nil
	case bytes.Equal(current.Original.Order, w.original.Order):
		// This very version is current, but the request that wrote it may have crashed halfway. Its version
		// row and the lists of its blocks must be on a write quorum before it is reported as present.
		if err := r.s.storeRepeatedVersion(ctx, b.ID, v.Key, current); err != nil {
			return "", err
		}
		return Unchanged, r.s.confirmBlockLists(ctx, b.ID, v.Key, current)
	case bytes.Compare(current.Original.Order, w.original.Order) > 0:
		// A later version has been restored, so this one was restored before it.
		return Unchanged, nil
	}

	// The version is next in its history. It is still skipped if writing it would destroy an existing object.
	displaces, err := r.displacesNullVersion(ctx, w)
	if err != nil {
		return Kept, err
	}
	if displaces {
		return Kept, nil
	}
	return Restored, nil
}

// displacesNullVersion reports whether a write would destroy an object that is its key's null version.
func (r Restorer) displacesNullVersion(ctx context.Context, w *objectWrite) (bool, error) {
	if w.versioning == bucket.Versioned {
		return false, nil
	}
	null, err := r.s.readMetadata(ctx, w.bucket, w.key, NullVersion)
	return null.Exists(), err
}

// planCurrentObject returns the outcome for any mode but RestoreExact, and fills in p.write. These modes
// write to a bucket that is in use.
func (r Restorer) planCurrentObject(ctx context.Context, b *bucket.Bucket, p *RestorePlan, mode RestoreMode) (
	RestoreOutcome, error) {
	v := &p.version
	w := &p.write
	if v.Marker {
		return "", fmt.Errorf("%w: a delete marker needs the mode %s", ErrNotRestorable, RestoreExact)
	}

	// Public access may have been revoked since the backup, so the object returns as a private one.
	v.Headers = WithPublicRead(v.Headers, false)
	if b.ObjectLock == nil {
		w.Lock = LockState{}
	}

	// The write requires the state on which this plan is based, so that it cannot overwrite a concurrent
	// write. A lost row counts as a missing object. No condition can be evaluated on it, so it is replaced
	// unconditionally.
	current, err := r.s.readMetadata(ctx, b.ID, v.Key, "")
	isRowLost := errors.Is(err, replica.ErrLost)
	if err != nil && !isRowLost {
		return "", err
	}
	if !isRowLost {
		p.requireState(current)
	}

	// Lifecycle rules count the age of a noncurrent version from the date of its successor. The saved date
	// could make older versions expire at once, so the object then gets the date of the restore.
	mayHaveOlderVersions := isRowLost || current.IsListable()
	if b.Versioning != bucket.Unversioned && mayHaveOlderVersions {
		w.Modified = 0
	}

	outcome := Restored
	if current.Exists() {
		outcome, err = r.compareWithCurrent(ctx, p, current, mode)
		if err != nil {
			return outcome, err
		}
		if outcome != Restored {
			return outcome, nil
		}
		if current.RowVersionID() == NullVersion {
			return Restored, nil // the only version that the write can destroy is the one that it repairs
		}
	}

	// So far the write seems to destroy nothing. While versioning is suspended, however, it replaces a null
	// version further down in the history, which RestoreMissing must not do.
	if b.Versioning != bucket.Suspended {
		return outcome, nil
	}
	switch displaces, err := r.displacesNullVersion(ctx, w); {
	case displaces && mode != RestoreMissing:
		return Replaced, nil
	case displaces:
		return Kept, nil
	default:
		return outcome, err
	}
}

// compareWithCurrent returns the outcome for a key that has the object current. Restored means that this
// object is the saved one, but that its content must be written again. It adjusts p for that repair.
func (r Restorer) compareWithCurrent(ctx context.Context, p *RestorePlan, current model.Version, mode RestoreMode) (
	RestoreOutcome, error) {
	v := &p.version
	replace := mode != RestoreMissing

	// A backup has no objects that are encrypted with a client's key, so such an object always differs.
	sameContent := current.EncryptedSums == nil && current.Size == v.Size && current.ETag.String() == v.ETag
	same := sameContent && slices.Equal(comparableHeaders(current.Headers), comparableHeaders(v.Headers))
	if !sameContent && !replace {
		return Kept, nil
	}

	// Equal metadata does not prove that the content is still there, so the object is read. If it will be
	// overwritten anyway, its blocks do not matter, but a lost content row still affects how it must be
	// written.
	overwrites := replace && !same
	err := r.checkReadable(ctx, p.write.bucket, v.Key, "", !overwrites)

	// RestoreMissing needs proof of a loss. The other modes also rewrite a block that an absent node may
	// still have, and RestoreRepair takes the caller's word that readable content is wrong.
	isDamaged := replace && isBlockDamage(err)
	hasWrongContent := mode == RestoreRepair && err == nil
	isLost := errors.Is(err, block.ErrLost) || isDamaged || hasWrongContent
	if errors.Is(err, replica.ErrLost) {
		isLost = true
		p.write.Condition = Condition{} // a conditional write would have to read the lost row
	}

	// Any other failure, such as a missing quorum, says nothing about the object, and must not lead to a
	// write. The exception is an encrypted object, which is expected to be unreadable without its key.
	isUnexplained := err != nil && !isLost && !errors.Is(err, ErrEncrypted)
	switch {
	case isUnexplained:
		return "", err
	case overwrites:
		return Replaced, nil
	case isLost:
		// Only the content comes from the backup. The tags or the lock may have been changed on purpose
		// since.
		v.Headers = current.Headers
		p.write.Lock = current.Lock
		return Restored, nil
	case same:
		return Unchanged, nil
	}
	return Kept, nil
}

// isBlockDamage reports whether a read has failed on a damaged block, of which an absent node or disk may have a copy.
func isBlockDamage(err error) bool {
	return slices.ContainsFunc([]error{block.ErrNotFound, block.ErrCorrupt, block.ErrTooFewFragments, block.ErrDisk},
		func(kind error) bool { return errors.Is(err, kind) })
}

// comparableHeaders omits the ACL and an import's mark, which are not restored, and the storage class, which lifecycle
// rules change.
func comparableHeaders(headers []Header) []Header {
	return slices.DeleteFunc(slices.Clone(headers), func(h Header) bool {
		return h.Name == HeaderACL || h.Name == importstate.HeaderMark || h.Name == HeaderClass
	})
}

// checkReadable reads the first content row of the version called name, or of the current one if name is empty, and
// all of its blocks if withBlocks is set.
func (r Restorer) checkReadable(ctx context.Context, b bucket.BucketID, k Key, name string, withBlocks bool) error {
	o, err := r.s.get(ctx, b, k, GetOptions{Version: name}, withBlocks)
	if err != nil {
		return err
	}
	defer o.Close()
	if !withBlocks {
		return nil
	}
	content, err := o.Open(ctx, 0, o.version.Size)
	if err != nil {
		return err
	}
	defer content.Close()
	_, err = io.Copy(io.Discard, content)
	return err
}

// Restore writes the version of a plan, which must be one that Writes. It stores the ETag and the checksums as given.
//
// Errors: as Put; ErrPrecondition, ErrNoSuchKey or model.ErrStateChanged if the key has changed since PlanRestore.
func (r Restorer) Restore(ctx context.Context, p *RestorePlan, content io.Reader) (Info, error) {
	v := p.version
	switch {
	case v.Marker:
		marker := model.Version{ID: model.NewID(r.s.env), State: model.StateMarker, Renamed: v.Renamed}
		return r.s.commitVersion(ctx, p.write, marker, commitContent{}, nil)
	case len(v.Parts) > 0:
		return r.restoreMultipart(ctx, p.write, v, content)
	}
	body := restoredBody{content, BodyDigests{ETag: v.ETag, Checksums: v.Checksums}}
	return r.s.putBody(ctx, p.write, v.Headers, v.Size, body)
}
