package bucketapi

import (
	"context"
	"errors"
	"fmt"

	"granary/core/api/admin/route"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// aclReadsMax is the number of versions whose ACLs are read at a time.
const aclReadsMax = 32

// checkDormantACLs asks for a confirmation unless enabling a bucket's ACLs is known to publish nothing.
func (h *Handler) checkDormantACLs(ctx context.Context, name string) error {
	b, err := h.Buckets.ByNameFromQuorum(ctx, name)
	if err != nil {
		return err
	}
	if b.Ownership.EnablesACLs() {
		return nil
	}
	if err := h.ruleOutPublicACLs(ctx, b.ID); err != nil {
		return route.ConfirmationRequired("enabling ACLs lets anybody read what has kept an earlier public ACL: "+
			err.Error(), "run granary bucket acls "+b.Name+` --enable and answer its question, or send "confirm": true`)
	}
	return nil
}

// ruleOutPublicACLs returns the reason why a version or an upload may have a public ACL, or nil.
//
// Cost: two listings and at most object.PageMax reads, because listings do not show ACLs.
func (h *Handler) ruleOutPublicACLs(ctx context.Context, b bucket.BucketID) error {
	// The uploads come first, so that none escapes by being completed.
	uploads, uploadsErr := h.Objects.Uploads().ListUploads(ctx, b, "", "", "", "", 1)
	page, err := h.Objects.Lister().ListVersions(ctx, b, object.VersionsQuery{Max: object.PageMax})
	switch err := errors.Join(uploadsErr, err); {
	case err != nil:
		return fmt.Errorf("the bucket could not be checked: %w", err)
	case len(uploads.Uploads) > 0:
		return fmt.Errorf("incomplete uploads may have one, such as %q", uploads.Uploads[0].Key)
	case page.Truncated || uploads.Truncated:
		return errors.New("the bucket is too large to check")
	}

	return rt.Each(ctx, h.Env, "read ACL", aclReadsMax, len(page.Versions), func(ctx context.Context, i int) error {
		v := page.Versions[i]
		if v.Marker {
			return nil
		}
		info, err := h.Objects.Head(ctx, b, v.Key, v.Version)
		if err != nil {
			return fmt.Errorf("%q could not be checked: %w", v.Key, err)
		}
		if object.IsPublicRead(info.Headers) {
			return fmt.Errorf("%q has one", v.Key)
		}
		return nil
	})
}
