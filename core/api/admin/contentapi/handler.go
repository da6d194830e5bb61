package contentapi

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"granary/core/api/admin/route"
	"granary/core/api/admin/subject"
	"granary/core/cluster/membership"
	"granary/core/cluster/quorum"
	"granary/core/service/quota"
	"granary/core/service/trash"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
)

// Handler serves the operations on the contents of buckets. Its fields must not change once it is in use. It is safe
// for concurrent use.
type Handler struct {
	*subject.Dependencies
}

// Error codes on which clients act.
const (
	CodeGone      = "version_gone"      // the version was deleted or overwritten
	CodeEncrypted = "version_encrypted" // the version uses SSE-C
	CodeLost      = "data_lost"

	CodeNotRepairable = "not_repairable" // the content does not match the version's hashes, or those are lost
)

// findBucket looks up a bucket, which must have the given ID unless that is empty.
func (h *Handler) findBucket(ctx context.Context, name, id string) (*bucket.Bucket, error) {
	b, err := h.Buckets.ByName(ctx, name)
	if err == nil && id != "" && id != b.ID.String() {
		err = fmt.Errorf("bucket %q with the ID %.40q: %w", name, id, bucket.ErrNoSuchBucket)
	}
	return &b, err
}

// respond ends a raw operation that has a JSON response.
func (h *Handler) respond(w http.ResponseWriter, r *http.Request, out any, err error) error {
	if err == nil {
		route.AuditRequest(h.Audit, r, true, nil)
		route.WriteJSON(w, out, nil)
	}
	return convertError(err)
}

func isAny(err error, kinds ...error) bool {
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// convertError converts the errors of the stores that the rest of the admin API does not know.
func convertError(err error) error {
	_, isQuorum := errors.AsType[*quorum.Error](err)
	switch {
	case errors.Is(err, block.ErrLost):
		return &route.Error{
			Status:  http.StatusInternalServerError,
			Code:    CodeLost,
			Message: err.Error(),
			Hint:    "see granary lost list",
		}
	case quorum.BlockedBy(err, block.ErrDiskFull), !isQuorum && isAny(err, block.ErrDiskFull, quota.ErrExceeded):
		return &route.Error{Status: http.StatusInsufficientStorage, Code: "insufficient_storage", Message: err.Error()}
	case isQuorum: // it also matches the errors of single replicas
	case isAny(err, object.ErrNoSuchKey, object.ErrNoSuchVersion):
		return &route.Error{Status: http.StatusNotFound, Code: CodeGone, Message: err.Error()}
	case errors.Is(err, object.ErrNotRepairable):
		return &route.Error{Status: http.StatusConflict, Code: CodeNotRepairable, Message: err.Error()}
	case errors.Is(err, object.ErrEncrypted):
		return &route.Error{
			Status:  http.StatusConflict,
			Code:    CodeEncrypted,
			Message: "the object is encrypted with SSE-C, and cannot be backed up",
		}
	case isAny(err, object.ErrBadKey, object.ErrBadVersion, object.ErrInvalidRange, object.ErrTooLarge,
		object.ErrNotRestorable, k2v.ErrInvalid, trash.ErrBadCursor, io.ErrUnexpectedEOF):
		return route.BadRequest("%v", err)
	}
	return err
}

// checkMode allows the mode exact only in a cluster that is being restored, because it bypasses the quotas, the maximum
// retention and the time that a deleted file spends in the trash.
func (h *Handler) checkMode(mode object.RestoreMode) error {
	switch mode {
	case object.RestoreMissing, object.RestoreReplace, object.RestoreRepair:
	case object.RestoreExact:
		if !h.Cluster.Origin().IsRestoring() {
			return membership.ErrNotRestoring
		}
	default:
		return route.BadRequest("mode=%.40q: want exact, missing, replace or repair", mode)
	}
	return nil
}

// encodeCursor returns the opaque form of a position that consists of two strings with any bytes.
func encodeCursor(major, minor string) string {
	encode := base64.RawURLEncoding.EncodeToString
	return encode([]byte(major)) + "." + encode([]byte(minor))
}

// decodeCursor is the inverse of encodeCursor. The empty cursor has two empty strings.
func decodeCursor(cursor string) (major, minor string, err error) {
	first, second, _ := strings.Cut(cursor, ".")
	a, errA := base64.RawURLEncoding.DecodeString(first)
	b, errB := base64.RawURLEncoding.DecodeString(second)
	if errA != nil || errB != nil {
		return "", "", route.BadRequest("cursor=%.40q: want the field next of the previous page", cursor)
	}
	return string(a), string(b), nil
}
