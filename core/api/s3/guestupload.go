package s3

import (
	"errors"
	"fmt"
	"net/http"
	"path"
	"strings"

	"granary/core/service/quota"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// guestUpload is the state of a PostObject request that a share link has signed. The file keeps its name if that
// is free, and otherwise gets a suffix. The guest may not list the folder, so the response is the same either way.
//
// The form's key has a random folder between the link's folder and the name, which is dropped here. A node of
// version 0.1 stores the file unconditionally under that key, so the form replaces no file at any node.
type guestUpload struct {
	fallbackKey object.Key // the key with the suffix; empty for all other requests
	storedKey   object.Key // set after success, for the audit log
}

// chooseGuestKeys sets the two possible keys of a guest's upload. It must precede the authorization.
func (c *request) chooseGuestKeys() error {
	if c.opID != opPostObject || c.caller == nil || c.caller.Key.Share == nil {
		return nil
	}
	folder, name := c.caller.Key.Share.Prefix, path.Base(string(c.key))

	// A counter would need a search for the first free number, whose duration would also reveal that number.
	suffix := fmt.Sprintf(" (%x)", c.h.env.Secret(5))
	c.key, c.guest.fallbackKey = object.Key(folder+name), object.Key(folder+insertSuffix(name, suffix))
	return nil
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

// storeGuestUpload stores a guest's file of at most maxSize bytes, and sends the response.
func (c *request) storeGuestUpload(headers []object.Header, maxSize int64) error {
	// The upload replaces nothing, so an object with the same name earns it no credit.
	err := c.reserveQuota("", 1, maxSize+quota.ObjectMetadataBytes(&c.bucket, c.guest.fallbackKey, headers))
	if err != nil {
		return withoutMessage(err)
	}

	keys := []object.Key{c.key, c.guest.fallbackKey}
	if c.mayHoldHiddenObject() {
		keys = keys[1:]
	}
	info, err := c.objects.PutAtFreeKey(c.ctx, &c.bucket, keys, headers, -1, c.body, c.write)
	if err != nil {
		return withoutMessage(c.body.preferReadError(err))
	}
	c.guest.storedKey = info.Key
	return c.sendEmpty(http.StatusNoContent)
}

// withoutMessage returns the error of an upload for a guest. Its own message may name the key, or state how much
// the owner has stored.
func withoutMessage(err error) error {
	failure := toAPIError(err, true)
	failure.message = ""
	return failure
}

// mayHoldHiddenObject reports whether a write to the request's key could displace an object that the write's
// condition does not see.
//
// Current objects are deliberately left to the condition. Confirming one takes longer than finding none, so a guest
// could test any number of names without storing a file, by timing uploads that break off.
func (c *request) mayHoldHiddenObject() bool {
	if from := c.importSourceClient(&c.bucket); from != nil {
		if failIfInSource(c.ctx, from, c.key, errNotImported()) != nil {
			return true
		}
	}
	if c.bucket.Versioning != bucket.Suspended {
		return false
	}

	// The write would destroy the null version, even if that lies below a delete marker.
	_, err := c.objects.Head(c.ctx, c.bucket.ID, c.key, object.NullVersion)
	return !errors.Is(err, object.ErrNoSuchKey) && !errors.Is(err, object.ErrNoSuchVersion) &&
		!errors.Is(err, object.ErrDeleteMarker)
}
