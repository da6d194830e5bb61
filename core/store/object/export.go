package object

import (
	"context"
	"fmt"

	"granary/core/store/bucket"
	"granary/core/store/object/model"
)

// ExportedVersion holds everything that a backup keeps of a version or a delete marker, except for its content.
type ExportedVersion struct {
	VersionEntry
	Headers   []Header
	Checksums []Checksum
	// Parts is empty for a single-part object. A restore uses only the number, size and checksum of each.
	Parts []model.Part
	Lock  LockState
}

func exportVersion(k Key, v model.Version) ExportedVersion {
	e := ExportedVersion{VersionEntry: versionEntryOf(k, v), Headers: v.Headers, Checksums: v.Checksums, Lock: v.Lock}
	if v.Multipart {
		e.Parts = v.Parts
	}
	return e
}

// Export returns all attributes of the version that is being read.
func (o *Object) Export() ExportedVersion { return exportVersion(o.key, o.version) }

// Export returns all attributes of the version or delete marker called name, or of the current one if name is empty.
//
// Errors: ErrNoSuchKey, ErrNoSuchVersion, ErrBadKey, ErrBadVersion, ErrEncrypted, *quorum.Error. Cost: 1 round trip.
func (s *Store) Export(ctx context.Context, b bucket.BucketID, k Key, name string) (ExportedVersion, error) {
	v, err := s.readMetadata(ctx, b, k, name)
	switch {
	case err != nil:
	case !v.IsListable():
		err = notFoundError(v, k, name)
	case v.EncryptedSums != nil:
		err = fmt.Errorf("object %s: %w", model.QuoteKey(k), ErrEncrypted)
	}
	return exportVersion(k, v), err
}

// readMetadata is readRowState for callers that need no content.
func (s *Store) readMetadata(ctx context.Context, b bucket.BucketID, k Key, name string) (model.Version, error) {
	v, f, err := s.readRowState(ctx, b, k, name, model.FetchObjectArgs{})
	if err == nil {
		f.Close()
	}
	return v, err
}
