package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"granary/core/cluster/membership"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
)

// featureOriginalWrites allows model.Version.Original.
const featureOriginalWrites membership.Feature = 4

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
// Errors: ErrNotRestorable, ErrBadKey, membership.ErrUpgradeUnfinished, *quorum.Error.
// Cost: 1 or 2 round trips. Except in RestoreExact, it reads all of a current object that has the ETag of v.
func (r Restorer) PlanRestore(ctx context.Context, b *bucket.Bucket, v ExportedVersion, mode RestoreMode) (
	p *RestorePlan, err error) {
	p = &RestorePlan{version: v,
		write: newObjectWrite(b, v.Key, WriteOptions{Lock: v.Lock, Modified: v.Modified.Unix()})}
	p.write.restoreMode = mode
	if mode == RestoreExact {
		p.Outcome, err = r.planHistoryEntry(ctx, b, p)
	} else {
		p.Outcome, err = r.planCurrentObject(ctx, b, p, mode)
	}
	return p, err
}

// planHistoryEntry completes a plan in the mode RestoreExact.
func (r Restorer) planHistoryEntry(ctx context.Context, b *bucket.Bucket, p *RestorePlan) (RestoreOutcome, error) {
	v, w := &p.version, &p.write
	isNull := v.Version == NullVersion
	switch {
	case !r.s.hasFeature(featureOriginalWrites):
		return "", fmt.Errorf("restore a history: %w", membership.ErrUpgradeUnfinished)
	case b.Versioning == bucket.Unversioned && (!isNull || v.Marker):
		return "", fmt.Errorf("%w: bucket %s has no versioning", ErrNotRestorable, b.Name)
	case b.ObjectLock == nil && v.Lock != (LockState{}):
		return "", fmt.Errorf("%w: bucket %s has no object lock", ErrNotRestorable, b.Name)
	case !isNull:
		w.versioning = bucket.Versioned
	case b.Versioning != bucket.Unversioned:
		w.versioning = bucket.Suspended
	}
	w.former, w.original = v.Former, &model.OriginalWrite{Order: v.Order.Bytes(), Written: v.FirstWritten.UnixMilli()}

	current, err := r.s.readCurrentVersion(ctx, b.ID, v.Key)
	p.requireState(current)
	switch {
	case err != nil || !current.IsListable():
		return Restored, err
	case current.Original == nil:
		return Kept, nil
	case bytes.Equal(current.Original.Order, w.original.Order):
		// The request that wrote it may have stopped right after the decision.
		if err := r.s.storeRepeatedVersion(ctx, b.ID, v.Key, current); err != nil {
			return "", err
		}
		return Unchanged, r.s.confirmBlockLists(ctx, b.ID, v.Key, current)
	case bytes.Compare(current.Original.Order, w.original.Order) > 0:
		return Unchanged, nil
	}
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

// planCurrentObject completes a plan in any mode but RestoreExact.
func (r Restorer) planCurrentObject(ctx context.Context, b *bucket.Bucket, p *RestorePlan, mode RestoreMode) (
	RestoreOutcome, error) {
	v, w := &p.version, &p.write
	if v.Marker {
		return "", fmt.Errorf("%w: a delete marker needs the mode %s", ErrNotRestorable, RestoreExact)
	}
	v.Headers = WithPublicRead(v.Headers, false)
	if b.ObjectLock == nil {
		w.Lock = LockState{}
	}

	current, err := r.s.readMetadata(ctx, b.ID, v.Key, "")
	isRowLost := errors.Is(err, replica.ErrLost)
	if err != nil && !isRowLost {
		return "", err
	}
	if !isRowLost { // only an unconditional write replaces a lost row
		p.requireState(current)
	}
	if b.Versioning != bucket.Unversioned && (isRowLost || current.IsListable()) {
		w.Modified = 0 // lifecycle rules count the age of the older versions from this date
	}

	outcome := Restored
	if current.Exists() {
		outcome, err = r.compareWithCurrent(ctx, p, current, mode)
		if err != nil {
			return outcome, err
		}
		if outcome != Restored || current.RowVersionID() == NullVersion {
			return outcome, nil
		}
	}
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

// compareWithCurrent returns the outcome for a key that has an object. Restored means that its data is lost.
func (r Restorer) compareWithCurrent(ctx context.Context, p *RestorePlan, current model.Version, mode RestoreMode) (
	RestoreOutcome, error) {
	v, replace := &p.version, mode != RestoreMissing
	sameContent := current.EncryptedSums == nil && current.Size == v.Size && current.ETag.String() == v.ETag
	same := sameContent && slices.Equal(comparableHeaders(current.Headers), comparableHeaders(v.Headers))
	if !sameContent && !replace {
		return Kept, nil
	}

	overwrites := replace && !same
	err := r.checkReadable(ctx, p.write.bucket, v.Key, !overwrites)
	isLost := errors.Is(err, block.ErrLost) || replace && isBlockDamage(err) || mode == RestoreRepair && err == nil
	if errors.Is(err, replica.ErrLost) {
		isLost, p.write.Condition = true, Condition{} // a conditional write would have to read the lost row
	}
	switch {
	case err != nil && !isLost && !errors.Is(err, ErrEncrypted):
		return "", err
	case overwrites:
		return Replaced, nil
	case isLost: // only the content comes from the backup
		v.Headers, p.write.Lock = current.Headers, current.Lock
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

// comparableHeaders omits the ACL, which is not restored, and the storage class, which lifecycle rules change.
func comparableHeaders(headers []Header) []Header {
	return slices.DeleteFunc(slices.Clone(headers),
		func(h Header) bool { return h.Name == HeaderACL || h.Name == HeaderClass })
}

// checkReadable reads the first content row of a current object, and all of its blocks if withBlocks is set.
func (r Restorer) checkReadable(ctx context.Context, b bucket.BucketID, k Key, withBlocks bool) error {
	o, err := r.s.get(ctx, b, k, GetOptions{}, withBlocks)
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
