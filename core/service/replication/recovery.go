package replication

import (
	"context"
	"encoding/base64"
	"net/http"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/store/object"
	"granary/core/store/object/changefeed"
)

// A version that was imported from the destination has a new ID, while the destination still records the ID of the lost
// original. The two are therefore matched by what an import preserves. See "Recovery" in DESIGN.md.

// importedDate returns the date, in Unix seconds, that an import gives to a destination object with headers h.
func importedDate(h http.Header) int64 {
	date, ok := s3client.OriginalDate(h)
	if !ok {
		date, _ = http.ParseTime(h.Get("Last-Modified"))
	}
	return date.Unix()
}

// isImportedFrom reports whether a source object was imported from the destination object with headers h. Clients copy
// the recorded version along with other metadata, even onto different content, but they cannot set the date.
func isImportedFrom(info *object.Info, h http.Header) bool {
	return info.ExplicitDate != 0 && info.ExplicitDate == importedDate(h) &&
		replicatedFrom(info) == h.Get(s3client.HeaderSourceVersion) && mayHaveETag(h, info.ETag)
}

// formerVersionID returns the value of sourceVersion.RestoredFrom.
func formerVersionID(v object.VersionEntry) string {
	if v.Original == nil {
		return ""
	}
	return base64.RawURLEncoding.EncodeToString(v.Original.Order)
}

// mayHaveETag reports whether a destination object with headers h may be the replica of content with the given ETag.
// Encryption and other part sizes give equal content different ETags.
func mayHaveETag(h http.Header, etag string) bool {
	got := strings.Trim(h.Get("Etag"), `"`)
	return got == etag || strings.Contains(got, "-") || s3client.HasOpaqueETag(h)
}

// findSourceVersion returns the ID of the source version that corresponds to v, and its index in the source list or -1.
// The ID is empty if v was not replicated as a version, and has been neither imported nor replicated to the source.
func (r *versionReconciler) findSourceVersion(ctx context.Context, v remoteVersion) (sourceID string, at int,
	err error) {
	sourceID = v.header.Get(s3client.HeaderSourceVersion)
	if sourceID != "" {
		at, err = r.source.findVersion(ctx, sourceID)
		if err != nil {
			return sourceID, at, err
		}
		if at >= 0 && r.source.versions[at].Size != v.size {
			return "", -1, nil // an application has written other content with the metadata of a replica
		}
		if at >= 0 {
			return sourceID, at, nil
		}
	}
	sourceID, at, err = r.findImportedVersion(ctx, v)
	if err != nil {
		return sourceID, at, err
	}
	if sourceID != "" {
		return sourceID, at, nil
	}

	// After a failover, the source is the former replica, and the destination has the originals.
	at, err = r.source.findReplica(ctx, v.id, v.size)
	if at < 0 {
		return "", -1, err
	}
	replica := r.source.versions[at]
	info, found, err := r.source.readVersion(ctx, sourceVersionID(replica.Version, replica.ID))
	if !found || !mayHaveETag(v.header, info.ETag) { // all null versions have the same ID
		return "", -1, err
	}
	return sourceVersionID(replica.Version, replica.ID), at, nil
}

// hasOriginal reports whether a source version was replicated from a version that the destination still has. Sending it
// back could start a loop if the buckets are replicated to each other.
func (r *versionReconciler) hasOriginal(ctx context.Context, info *object.Info) (bool, error) {
	original, _, _ := strings.Cut(replicatedFrom(info), ".")
	if original == "" || r.dest.plain {
		return false, nil
	}
	h, size, err := r.dest.Head(ctx, r.key, original)
	if err != nil && !s3client.IsPermanentError(err) {
		return false, err
	} else if err != nil || !r.dest.matchesSource(info, h, size) {
		return false, nil
	}

	// A copy, such as a restored version, inherits the record but is a new version.
	if err := r.history.readAll(ctx); err != nil {
		return false, err
	}
	i, err := r.history.findReplica(ctx, original, info.Size)
	return i >= 0 && r.history.versions[i].ID == info.Version, err
}

// findImportedVersion returns the ID of the source version that was imported from v, or restored from a backup of its
// original, and its index in the source list, which is -1 if a pending change has deleted it. If there is no such
// version, it returns the ID that v records and -1.
func (r *versionReconciler) findImportedVersion(ctx context.Context, v remoteVersion) (sourceID string, at int,
	err error) {
	date := importedDate(v.header)
	if err := r.source.readWrittenSince(ctx, date); err != nil { // an import is written after the date that it keeps
		return "", -1, err
	}

	recorded := v.header.Get(s3client.HeaderSourceVersion)
	for i, c := range r.source.versions {
		if recorded != "" && c.RestoredFrom == recorded && !c.Marker {
			return sourceVersionID(c.Version, c.ID), i, nil
		}
	}
	for i, c := range r.source.versions {
		if !c.Dated || c.Marker || c.Date != date || c.Size != v.size {
			continue
		}
		id := sourceVersionID(c.Version, c.ID)
		info, found, err := r.source.readVersion(ctx, id)
		// The former ID does not identify a null version, or one that has been restored twice.
		isRestored := c.RestoredFrom != "" && hasSameContent(&info, v.header, v.size)
		if err != nil {
			return id, i, err
		}
		if found && (isRestored || isImportedFrom(&info, v.header)) {
			return id, i, nil
		}
	}

	i := slices.IndexFunc(r.deletedImports, func(c changefeed.Change) bool {
		hadContent := c.ETag != "" && c.Size == v.size && mayHaveETag(v.header, c.ETag)
		return r.changed[c.Version] && c.ExplicitDate == date && hadContent
	})
	if i < 0 || r.changed[recorded] {
		return recorded, -1, nil
	}
	return r.deletedImports[i].Version, -1, nil
}
