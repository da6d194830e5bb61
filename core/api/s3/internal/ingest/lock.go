package ingest

import (
	"time"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/s3err"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// LockTimeFormat is the format of retain-until dates.
const LockTimeFormat = "2006-01-02T15:04:05.000Z"

// The object lock headers, used in both requests and responses.
const (
	HeaderLockMode  = "X-Amz-Object-Lock-Mode"
	HeaderLockUntil = "X-Amz-Object-Lock-Retain-Until-Date"
	HeaderLegalHold = "X-Amz-Object-Lock-Legal-Hold"
)

// ErrObjectLockNotEnabled returns the error for an object lock request on a bucket without object lock.
func ErrObjectLockNotEnabled() error {
	return s3err.New("InvalidRequest", "Bucket is missing Object Lock Configuration")
}

// ParseRetention parses a retain-until date, which must be in the future, and returns the corresponding lock.
func ParseRetention(r *request.Request, mode bucket.RetentionMode, until string) (l object.LockState, err error) {
	date, err := time.Parse(time.RFC3339, until)
	if err != nil {
		return l, s3err.InvalidArgument("RetainUntilDate", s3err.Sanitize(until),
			"The retain until date must be provided in ISO 8601 format")
	}
	if !date.After(r.Env.Wall()) {
		return l, s3err.InvalidArgument("RetainUntilDate", s3err.Sanitize(until),
			"The retain until date must be in the future!")
	}
	return object.LockState{Mode: mode, Until: date.UnixMilli()}, nil
}

// ParseLockHeaders validates and authorizes the object lock headers, and returns the lock of the new object.
func (in *Ingester) ParseLockHeaders(r *request.Request, a *access.Authorization) (l object.LockState, err error) {
	mode, until := r.Headers.Get(HeaderLockMode), r.Headers.Get(HeaderLockUntil)
	hold := r.Headers.Get(HeaderLegalHold)
	requested := mode != "" || until != "" || hold != ""
	m, ok := bucket.ParseRetentionMode(mode)

	switch {
	case requested && a.Bucket.ObjectLock == nil:
		return l, ErrObjectLockNotEnabled()
	case (mode == "") != (until == ""):
		return l, s3err.InvalidArgument("x-amz-object-lock-mode", s3err.Sanitize(mode),
			"x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied")
	case hold != "" && hold != "ON" && hold != "OFF":
		return l, s3err.InvalidArgument("x-amz-object-lock-legal-hold", s3err.Sanitize(hold),
			"Legal Hold must be either of 'ON' or 'OFF'")
	case mode != "" && !ok:
		return l, s3err.InvalidArgument("x-amz-object-lock-mode", s3err.Sanitize(mode), "Unknown wormMode directive.")
	case ok:
		if l, err = ParseRetention(r, m, until); err != nil {
			return l, err
		}
		if err := a.Require("s3:PutObjectRetention"); err != nil {
			return l, err
		}
		if err := in.Buckets.CheckRetention(&a.Bucket, l.RetainUntil()); err != nil {
			return l, err
		}
	}

	l.LegalHold, l.HoldReleased = hold == "ON", hold == "OFF"
	if hold != "" {
		if err := a.Require("s3:PutObjectLegalHold"); err != nil {
			return l, err
		}
	}
	return l, nil
}
