package bucketapi

import (
	"fmt"
	"strings"

	"granary/core/api/admin/lockapi"
	"granary/core/api/admin/route"
	"granary/core/cluster/quorum"
	"granary/core/lib/phrase"
	"granary/core/store/bucket"
)

// SetMaxRetention serves PUT /v1/buckets/{name}/max-retention.
func (h *Handler) SetMaxRetention(r route.Request, in lockapi.SetMaxRetentionRequest) (Bucket, error) {
	if in.Days == nil {
		return Bucket{}, route.BadRequest("no max_retention_days given")
	}
	return h.replaceSetting(r, func(b *bucket.Bucket) error {
		b.MaxRetentionDays = *in.Days
		return h.Buckets.SetMaxRetention(r.Ctx, *b, *in.Days)
	})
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
	return fmt.Sprintf("%s mode for %s", r.Mode, phrase.Count(n, unit))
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
		return route.BadRequest("retention mode %.40q: want governance or compliance", r.Mode)
	case (r.Days == 0) == (r.Years == 0) || min(r.Days, r.Years) < 0 || r.Days > retentionDaysMax ||
		r.Years > retentionYearsMax:
		return route.BadRequest("a default retention needs either 1 to %d days or 1 to %d years", retentionDaysMax,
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

// SetObjectLock enables versioning and then object lock. If it is interrupted, repeating it completes the change.
func (h *Handler) SetObjectLock(r route.Request, in SetObjectLockRequest) (Bucket, error) {
	if err := in.Validate(); err != nil {
		return Bucket{}, err
	}
	name := r.HTTP.PathValue("name")
	if err := bucket.CheckName(name); err != nil {
		return Bucket{}, err
	}
	before, err := h.Buckets.ByNameFromQuorum(r.Ctx, name)
	if err != nil {
		return Bucket{}, err
	}
	if err := h.checkObjectLock(&before, in); err != nil {
		return Bucket{}, err
	}

	// A bucket reads as versioned even if that change was interrupted. This step runs outside the edit lock, so that
	// it is complete before the bucket has object lock.
	if before.ObjectLock == nil {
		if err := h.Buckets.SetVersioning(r.Ctx, before, bucket.Versioned); err != nil {
			return Bucket{}, err
		}
	}

	mode, _ := bucket.ParseRetentionMode(strings.ToUpper(in.Mode))
	changed, err := h.changeBucket(r, func(r route.Request, b *bucket.Bucket) error {
		if err := h.checkObjectLock(b, in); err != nil {
			return err
		}
		lock := bucket.ObjectLock{Mode: mode, Days: in.Days, Years: in.Years}
		err := h.Buckets.SetObjectLock(r.Ctx, *b, lock)
		b.ObjectLock = &lock
		return err
	})
	if before.Versioning != bucket.Versioned {
		err = quorum.WrapPartialFailure("object lock of bucket "+name, err)
	}
	return changed, err
}

// checkObjectLock returns an error if a request exceeds the maximum retention, or lacks a required confirmation.
func (h *Handler) checkObjectLock(b *bucket.Bucket, in SetObjectLockRequest) error {
	if err := h.Buckets.CheckRetention(b, h.Env.Wall().UTC().AddDate(0, 0, in.TotalDays())); err != nil {
		return err
	}
	if effects := IrreversibleEffects(h.bucketOf(*b), in.Retention); effects != "" && !in.Confirm {
		return route.ConfirmationRequired("this change to bucket "+b.Name+" is irreversible: "+effects, "")
	}
	return nil
}
