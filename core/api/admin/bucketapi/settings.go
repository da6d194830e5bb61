package bucketapi

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"granary/core/api/admin/route"
	"granary/core/s3/cors"
	"granary/core/s3/importstate"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
)

// The values of Bucket.Versioning.
const (
	VersioningOff       = "off"
	VersioningEnabled   = "enabled"
	VersioningSuspended = "suspended"
)

// VersioningNames maps the versioning states to their names in the API.
var VersioningNames = map[bucket.Versioning]string{
	bucket.Unversioned: VersioningOff,
	bucket.Versioned:   VersioningEnabled,
	bucket.Suspended:   VersioningSuspended,
}

// changeBucket calls change with the bucket in the request's path, and returns the bucket as change leaves it.
// No other change of the bucket's settings runs in between. change must use the request that it receives.
func (h *Handler) changeBucket(r route.Request, change func(route.Request, *bucket.Bucket) error) (Bucket, error) {
	var changed bucket.Bucket
	err := h.Buckets.EditSettings(r.Ctx, r.HTTP.PathValue("name"), func(ctx context.Context, b bucket.Bucket) error {
		r.Ctx, changed = ctx, b
		return change(r, &changed)
	})
	if err != nil {
		return Bucket{}, err
	}
	return h.bucketOf(changed), nil
}

// replaceSetting is like changeBucket for a change that depends on nothing that it reads, and so holds no lock.
func (h *Handler) replaceSetting(r route.Request, replace func(*bucket.Bucket) error) (Bucket, error) {
	b, err := h.Buckets.ByName(r.Ctx, r.HTTP.PathValue("name"))
	if err != nil {
		return Bucket{}, err
	}
	if err := replace(&b); err != nil {
		return Bucket{}, err
	}
	return h.bucketOf(b), nil
}

// errNoSuchRule returns the error for a request to remove a part of a setting that the bucket does not have.
func errNoSuchRule(b *bucket.Bucket, format string, args ...any) *route.Error {
	return &route.Error{
		Status:  http.StatusNotFound,
		Code:    "no_such_rule",
		Message: "bucket " + b.Name + " has no " + fmt.Sprintf(format, args...),
		Hint:    "see granary bucket info " + b.Name,
	}
}

// SetVersioningRequest is a request to enable or suspend versioning.
type SetVersioningRequest struct {
	// Enabled is required. False suspends versioning, and leaves a bucket that was never versioned unchanged.
	Enabled *bool `json:"enabled"`
}

// SetVersioning serves PUT /v1/buckets/{name}/versioning.
func (h *Handler) SetVersioning(r route.Request, in SetVersioningRequest) (Bucket, error) {
	if in.Enabled == nil {
		return Bucket{}, route.BadRequest("specify enabled: true or false")
	}
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		switch {
		case *in.Enabled:
			b.Versioning = bucket.Versioned
		case b.Versioning == bucket.Unversioned:
			return nil
		default:
			b.Versioning = bucket.Suspended
		}
		return h.Buckets.SetVersioning(r.Ctx, *b, b.Versioning)
	})
}

// ChangeTagsRequest is a request to set and remove some of a bucket's tags. Other tags are kept.
type ChangeTagsRequest struct {
	Set    map[string]string `json:"set,omitempty"`
	Remove []string          `json:"remove,omitempty"` // tag keys
}

func tagsOf(set tagging.Set) map[string]string {
	if len(set) == 0 {
		return nil
	}
	tags := map[string]string{}
	for _, t := range set {
		tags[t.Key] = t.Value
	}
	return tags
}

// ChangeTags serves POST /v1/buckets/{name}/tags.
func (h *Handler) ChangeTags(r route.Request, in ChangeTagsRequest) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		for _, key := range in.Remove {
			if _, ok := b.Tags.Get(key); !ok {
				return errNoSuchRule(b, "tag %.140q", key)
			}
		}

		b.Tags = slices.DeleteFunc(slices.Clone(b.Tags), func(t tagging.Tag) bool {
			_, replaced := in.Set[t.Key]
			return replaced || slices.Contains(in.Remove, t.Key)
		})

		for _, key := range slices.Sorted(maps.Keys(in.Set)) {
			b.Tags = append(b.Tags, tagging.Tag{Key: key, Value: in.Set[key]})
		}
		if n := max(len(importstate.ClientTags(b.Tags)), len(importstate.ImportTags(b.Tags))); n > tagging.BucketMax {
			return route.BadRequest("%d tags: a bucket can have at most %d", n, tagging.BucketMax)
		}
		return h.Buckets.SetTags(r.Ctx, *b, b.Tags)
	})
}

// SetEncryptionRequest is a request to change a bucket's encryption configuration.
type SetEncryptionRequest struct {
	// BlockSSEC rejects uploads with customer-provided keys.
	BlockSSEC bool `json:"block_sse_c"`
}

// SetEncryption serves PUT /v1/buckets/{name}/encryption.
func (h *Handler) SetEncryption(r route.Request, in SetEncryptionRequest) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if in.BlockSSEC {
			b.Encryption.Blocked = bucket.BlockedSSEC
		} else if b.Encryption.Blocked == bucket.BlockedSSEC {
			b.Encryption.Blocked = ""
		}
		return h.Buckets.SetEncryption(r.Ctx, *b, b.Encryption)
	})
}

// PutCORSRule adds a CORS rule, or replaces the first one with the same origins.
func (h *Handler) PutCORSRule(r route.Request, in cors.Rule) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		b.CORS = replaceOrAppend(b.CORS, in, func(o cors.Rule) bool { return slices.Equal(o.Origins, in.Origins) })
		return h.Buckets.SetCORS(r.Ctx, *b, b.CORS)
	})
}

// RemoveCORSOriginRequest is a request to remove an origin from all CORS rules of a bucket. A rule that has no
// other origin is removed.
type RemoveCORSOriginRequest struct {
	Origin string `json:"origin"`
}

// RemoveCORSOrigin serves POST /v1/buckets/{name}/cors/remove.
func (h *Handler) RemoveCORSOrigin(r route.Request, in RemoveCORSOriginRequest) (Bucket, error) {
	return h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		var kept cors.Rules
		found := false
		for _, rule := range b.CORS {
			found = found || slices.Contains(rule.Origins, in.Origin)
			rule.Origins = slices.DeleteFunc(slices.Clone(rule.Origins), func(o string) bool { return o == in.Origin })
			if len(rule.Origins) > 0 {
				kept = append(kept, rule)
			}
		}
		if !found {
			return errNoSuchRule(b, "CORS rule for the origin %.200q", in.Origin)
		}
		b.CORS = kept
		return h.Buckets.SetCORS(r.Ctx, *b, kept)
	})
}

// replaceOrAppend returns a copy of list in which v replaces the first matching element, or is the last element.
func replaceOrAppend[S ~[]E, E any](list S, v E, matches func(E) bool) S {
	list = slices.Clone(list)
	if i := slices.IndexFunc(list, matches); i >= 0 {
		list[i] = v
		return list
	}
	return append(list, v)
}
