package admin

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/s3/cors"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
)

// The values of Bucket.Versioning.
const (
	VersioningOff       = "off"
	VersioningEnabled   = "enabled"
	VersioningSuspended = "suspended"
)

var versioningNames = map[bucket.Versioning]string{bucket.Unversioned: VersioningOff,
	bucket.Versioned: VersioningEnabled, bucket.Suspended: VersioningSuspended}

// changeBucket calls change with the bucket in the request's path, and returns the bucket as change leaves it.
// The bucket is read from a quorum, so that an edit of one rule keeps the rules that were set through other nodes.
func (h *Handler) changeBucket(r request, change func(*bucket.Bucket) error) (Bucket, error) {
	b, err := h.Buckets.ByNameFromQuorum(r.ctx, r.http.PathValue("name"))
	if err == nil {
		err = change(&b)
	}
	if err != nil {
		return Bucket{}, err
	}
	return h.bucketOf(b), nil
}

// errNoSuchRule returns the error for a request to remove a part of a setting that the bucket does not have.
func errNoSuchRule(b *bucket.Bucket, format string, args ...any) *Error {
	return &Error{Status: http.StatusNotFound, Code: "no_such_rule",
		Message: "bucket " + b.Name + " has no " + fmt.Sprintf(format, args...),
		Hint:    "see granary bucket info " + b.Name}
}

// SetVersioningRequest is a request to enable or suspend versioning.
type SetVersioningRequest struct {
	// Enabled is required. False suspends versioning, and leaves a bucket that was never versioned unchanged.
	Enabled *bool `json:"enabled"`
}

func (h *Handler) setVersioning(r request, in SetVersioningRequest) (Bucket, error) {
	if in.Enabled == nil {
		return Bucket{}, badRequest("specify enabled: true or false")
	}
	return h.changeBucket(r, func(b *bucket.Bucket) error {
		switch {
		case *in.Enabled:
			b.Versioning = bucket.Versioned
		case b.Versioning == bucket.Unversioned:
			return nil
		default:
			b.Versioning = bucket.Suspended
		}
		return h.Buckets.SetVersioning(r.ctx, *b, b.Versioning)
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

func (h *Handler) changeTags(r request, in ChangeTagsRequest) (Bucket, error) {
	return h.changeBucket(r, func(b *bucket.Bucket) error {
		for _, key := range in.Remove {
			if _, ok := b.Tags.Get(key); !ok {
				return errNoSuchRule(b, "tag %.140q", key)
			}
		}
		b.Tags = slices.DeleteFunc(slices.Clone(b.Tags), func(t tagging.Tag) bool {
			_, replaced := in.Set[t.Key]
			return replaced || slices.Contains(in.Remove, t.Key)
		})
		if n := len(b.Tags) + len(in.Set); n > tagging.BucketMax {
			return badRequest("%d tags: a bucket can have at most %d", n, tagging.BucketMax)
		}
		for _, key := range slices.Sorted(maps.Keys(in.Set)) {
			b.Tags = append(b.Tags, tagging.Tag{Key: key, Value: in.Set[key]})
		}
		return h.Buckets.SetTags(r.ctx, *b, b.Tags)
	})
}

// SetEncryptionRequest is a request to change a bucket's encryption configuration.
type SetEncryptionRequest struct {
	// BlockSSEC rejects uploads with customer-provided keys.
	BlockSSEC bool `json:"block_sse_c"`
}

func (h *Handler) setEncryption(r request, in SetEncryptionRequest) (Bucket, error) {
	return h.changeBucket(r, func(b *bucket.Bucket) error {
		if in.BlockSSEC {
			b.Encryption.Blocked = bucket.BlockedSSEC
		} else if b.Encryption.Blocked == bucket.BlockedSSEC {
			b.Encryption.Blocked = ""
		}
		return h.Buckets.SetEncryption(r.ctx, *b, b.Encryption)
	})
}

// putCORSRule adds a CORS rule, or replaces the first one with the same origins.
func (h *Handler) putCORSRule(r request, in cors.Rule) (Bucket, error) {
	return h.changeBucket(r, func(b *bucket.Bucket) error {
		b.CORS = replaceOrAppend(b.CORS, in, func(o cors.Rule) bool { return slices.Equal(o.Origins, in.Origins) })
		return h.Buckets.SetCORS(r.ctx, *b, b.CORS)
	})
}

// RemoveCORSOriginRequest is a request to remove an origin from all CORS rules of a bucket. A rule that has no
// other origin is removed.
type RemoveCORSOriginRequest struct {
	Origin string `json:"origin"`
}

func (h *Handler) removeCORSOrigin(r request, in RemoveCORSOriginRequest) (Bucket, error) {
	return h.changeBucket(r, func(b *bucket.Bucket) error {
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
		return h.Buckets.SetCORS(r.ctx, *b, kept)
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

// Retention is the default retention of a bucket with object lock.
type Retention struct {
	// Mode is governance or compliance, or empty for no default retention.
	Mode string `json:"mode,omitempty"`
	// Days or Years gives the length of the retention. The other field is 0.
	Days  int `json:"days,omitempty"`
	Years int `json:"years,omitempty"`
}

// Limits of a default retention, the same as in the S3 API.
const (
	retentionDaysMax  = 36_500
	retentionYearsMax = 100
)

// TotalDays returns the length of the retention, counting 365 days per year.
func (r Retention) TotalDays() int { return r.Days + 365*r.Years }

// String describes the retention, as in "compliance mode for 30 days".
func (r Retention) String() string {
	n, unit := r.Days, "day"
	if r.Years > 0 {
		n, unit = r.Years, "year"
	}
	if n != 1 {
		unit += "s"
	}
	return fmt.Sprintf("%s mode for %d %s", r.Mode, n, unit)
}

func retentionOf(l *bucket.ObjectLock) Retention {
	if l == nil {
		return Retention{}
	}
	return Retention{Mode: strings.ToLower(l.Mode.String()), Days: l.Days, Years: l.Years}
}

// Validate checks the mode and the length of the retention.
func (r Retention) Validate() error {
	_, ok := bucket.ParseRetentionMode(strings.ToUpper(r.Mode))
	switch {
	case r == Retention{}:
		return nil
	case !ok:
		return badRequest("retention mode %.40q: want governance or compliance", r.Mode)
	case (r.Days == 0) == (r.Years == 0) || min(r.Days, r.Years) < 0 || r.Days > retentionDaysMax ||
		r.Years > retentionYearsMax:
		return badRequest("a default retention needs either 1 to %d days or 1 to %d years", retentionDaysMax,
			retentionYearsMax)
	}
	return nil
}

// SetObjectLockRequest is a request to enable versioning and object lock, and to replace the default retention.
type SetObjectLockRequest struct {
	Retention
	// Confirm is required to enable object lock, and to introduce or extend a default retention in compliance
	// mode. Without it, such a request fails with the code confirmation_required.
	Confirm bool `json:"confirm,omitempty"`
}

// CodeConfirmationRequired is the error code of an irreversible request that was not confirmed.
const CodeConfirmationRequired = "confirmation_required"

// IrreversibleEffects describes the effects that cannot be undone of giving a bucket object lock with a default
// retention. It returns "" if there are none.
func IrreversibleEffects(b Bucket, want Retention) string {
	var effects []string
	if !b.ObjectLock {
		effects = append(effects, "object lock and versioning can never be disabled again")
	}
	isCompliance := func(r Retention) bool { return strings.EqualFold(r.Mode, bucket.Compliance.String()) }
	if now := b.DefaultRetention; isCompliance(want) && (!isCompliance(now) || want.TotalDays() > now.TotalDays()) {
		effects = append(effects, "nobody, not even an operator, can delete a new version or free its space while "+
			"it is retained in "+want.String())
	}
	return strings.Join(effects, "; ")
}

// setObjectLock enables versioning and then object lock. If it is interrupted, repeating it completes the change.
func (h *Handler) setObjectLock(r request, in SetObjectLockRequest) (Bucket, error) {
	if err := in.Validate(); err != nil {
		return Bucket{}, err
	}
	mode, _ := bucket.ParseRetentionMode(strings.ToUpper(in.Mode))
	return h.changeBucket(r, func(b *bucket.Bucket) error {
		if err := h.Buckets.CheckRetention(b, h.Env.Wall().UTC().AddDate(0, 0, in.TotalDays())); err != nil {
			return err
		}
		if effects := IrreversibleEffects(h.bucketOf(*b), in.Retention); effects != "" && !in.Confirm {
			return &Error{Status: http.StatusConflict, Code: CodeConfirmationRequired,
				Message: "this change to bucket " + b.Name + " is irreversible: " + effects}
		}
		enablesVersioning := b.Versioning != bucket.Versioned
		if enablesVersioning {
			if err := h.Buckets.SetVersioning(r.ctx, *b, bucket.Versioned); err != nil {
				return err
			}
			b.Versioning = bucket.Versioned
		}
		lock := bucket.ObjectLock{Mode: mode, Days: in.Days, Years: in.Years}
		err := h.Buckets.SetObjectLock(r.ctx, *b, lock)
		if b.ObjectLock = &lock; enablesVersioning {
			return quorum.WrapPartialFailure("object lock of bucket "+b.Name, err)
		}
		return err
	})
}
