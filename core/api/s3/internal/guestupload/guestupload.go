package guestupload

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/readthrough"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// Handlers serves the uploads of guests.
type Handlers struct {
	Ingester *ingest.Ingester
	Imports  *readthrough.Sources
	// AdmitBytes counts bytes that have arrived, and fails unless the store has room for the expected ones too.
	AdmitBytes func(ctx context.Context, arrived, expected int64) error
}

// Routes returns the route for the forms that a share link has signed.
func (h *Handlers) Routes() []access.Route {
	return []access.Route{access.NewClaimingRoute(operation.PostObject, claimUpload, h.storeUpload)}
}

// claimUpload reports whether a form comes from a guest and, if so, sets the two keys at which its file may be stored.
func claimUpload(r *request.Request, who *identity.Caller) bool {
	if who == nil || who.Key.Share == nil {
		return false
	}
	folder, name := who.Key.Share.Prefix, path.Base(string(r.Key))

	// A counter would need a search for the first free number, whose duration would also reveal that number.
	suffix := fmt.Sprintf(" (%x)", r.Env.Secret(5))
	r.Key, r.OtherKeys = object.Key(folder+name), []object.Key{object.Key(folder + insertSuffix(name, suffix))}
	return true
}

// storeUpload stores a guest's file without replacing any object.
func (h *Handlers) storeUpload(w *response.Writer, r *request.Request, a *access.Authorization) error {
	form, err := h.Ingester.PrepareObject(r, a)
	if err != nil {
		return err
	}
	keyWithSuffix := r.OtherKeys[0]

	// The upload replaces nothing, so an object with the same name earns it no credit.
	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	metadata := quota.ObjectMetadataBytes(&a.Bucket, keyWithSuffix, form.Headers)
	if err := reservation.CheckGrowth(quota.Size{Objects: 1, Bytes: form.MaxSize + metadata}); err != nil {
		return err
	}
	if err := h.AdmitBytes(r.Context, 0, form.MaxSize+metadata); err != nil {
		return err
	}
	reserve := func(size quota.Size) error {
		if err := reservation.Grow(size); err != nil {
			return err
		}
		return h.AdmitBytes(r.Context, size.Bytes, 0)
	}
	body := &reservingBody{Body: form.Body, reserve: reserve, metadataBytes: metadata}

	keys := []object.Key{r.Key, keyWithSuffix}
	if h.mayHoldHiddenObject(r, a) {
		keys = keys[1:]
	}
	form.Options.IsReserved = func(k object.Key) bool { return h.mayBeFolder(r, a, k) }
	info, err := a.Objects.PutAtFreeKey(r.Context, &a.Bucket, keys, form.Headers, -1, body, form.Options)
	if err != nil {
		return form.Body.PreferReadError(err)
	}
	w.StoredKey = info.Key
	return w.SendEmpty(http.StatusNoContent)
}

// insertSuffix inserts a suffix before the extension of a file name. It shortens a name that would become too
// long for file systems.
func insertSuffix(name, suffix string) string {
	space, extension := identity.ShareFileNameMax-len(suffix), path.Ext(name)
	if extension == name || len(extension) >= space {
		extension = ""
	}
	stem := name[:min(len(name), space)-len(extension)]
	return strings.ToValidUTF8(stem, "") + suffix + extension
}

// mayBeFolder reports whether a key could be the name of a folder. No file system can hold a file of the
// same name, so sync tools would fail. Its duration reveals the answer, so it must not run before
// the body is complete.
func (h *Handlers) mayBeFolder(r *request.Request, a *access.Authorization, k object.Key) bool {
	q := object.ListQuery{Prefix: string(k) + "/", Max: 1}
	page, err := a.Objects.Lister().List(r.Context, a.Bucket.ID, q)
	if err == nil {
		page, err = h.Imports.MergeListing(r, a, page, q)
	}
	if err != nil {
		return true
	}
	return len(page.Entries) > 0 || page.Truncated
}

// mayHoldHiddenObject reports whether a write to the request's key could displace an object that the write's
// condition does not see.
//
// Current objects are deliberately left to the condition. Confirming one takes longer than finding none, so a guest
// could test any number of names without storing a file, by timing uploads that break off.
func (h *Handlers) mayHoldHiddenObject(r *request.Request, a *access.Authorization) bool {
	if from := h.Imports.Client(r, &a.Bucket); from != nil {
		if readthrough.FailIfInSource(r.Context, from, r.Key, readthrough.ErrNotImported()) != nil {
			return true
		}
	}
	if a.Bucket.Versioning != bucket.Suspended {
		return false
	}

	// The write would destroy the null version, even if that lies below a delete marker.
	_, err := a.Objects.Head(r.Context, a.Bucket.ID, r.Key, object.NullVersion)
	return !errors.Is(err, object.ErrNoSuchKey) && !errors.Is(err, object.ErrNoSuchVersion) &&
		!errors.Is(err, object.ErrDeleteMarker)
}
