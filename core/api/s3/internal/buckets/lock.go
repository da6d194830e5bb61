package buckets

import (
	"errors"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/store/bucket"
)

// The limits of a bucket's default retention period.
const (
	lockDaysMax  = 36_500
	lockYearsMax = 100
)

// getObjectLock handles the S3 GetObjectLockConfiguration operation.
func getObjectLock(w *response.Writer, r *request.Request, a *access.Authorization) error {
	l := a.Bucket.ObjectLock
	if l == nil {
		return s3err.New("ObjectLockConfigurationNotFoundError", "").AddDetail("BucketName", r.BucketName)
	}

	return w.SendXMLResult("ObjectLockConfiguration", func(d *s3xml.Writer) {
		d.WriteText("ObjectLockEnabled", "Enabled")
		if l.Mode != bucket.NoRetention {
			d.Open("Rule")
			d.Open("DefaultRetention")
			d.WriteText("Mode", l.Mode.String())
			if l.Years > 0 {
				d.WriteInt("Years", int64(l.Years))
			} else {
				d.WriteInt("Days", int64(l.Days))
			}
			d.Close("DefaultRetention")
			d.Close("Rule")
		}
	})
}

// putObjectLock handles the S3 PutObjectLockConfiguration operation.
func (h *Handlers) putObjectLock(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	l, err := readConfiguration(a, s3xml.SettingBodyMax, parseObjectLock)
	if err != nil {
		return err
	}

	// Only enabling object lock needs the key's special permission. Changing the default retention does not.
	if a.Bucket.ObjectLock == nil {
		if err := a.CheckCanEnableObjectLock(); err != nil {
			return err
		}
	}

	err = h.Buckets.SetObjectLock(r.Context, a.Bucket, l)
	if errors.Is(err, bucket.ErrVersioningRequired) {
		return s3err.Wrap("InvalidBucketState",
			"Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration", err)
	}
	return err
}

// parseObjectLock parses the body of a PutObjectLockConfiguration request.
func parseObjectLock(b []byte) (l bucket.ObjectLock, err error) {
	var x struct {
		Enabled string `xml:"ObjectLockEnabled"`
		Rule    *struct {
			Default *struct {
				Mode  string `xml:"Mode"`
				Days  *int   `xml:"Days"`
				Years *int   `xml:"Years"`
			} `xml:"DefaultRetention"`
		} `xml:"Rule"`
	}
	if err := s3xml.UnmarshalConfig(b, "ObjectLockConfiguration", &x); err != nil {
		return l, err
	}
	if strings.TrimSpace(x.Enabled) != "Enabled" {
		return l, s3xml.ErrMalformed(errors.New("ObjectLockEnabled must be Enabled"))
	}

	if x.Rule == nil {
		return l, nil
	}
	d := x.Rule.Default
	if d == nil || (d.Days == nil) == (d.Years == nil) {
		return l, s3xml.ErrMalformed(errors.New("a DefaultRetention needs either Days or Years"))
	}
	var ok bool
	if l.Mode, ok = bucket.ParseRetentionMode(strings.TrimSpace(d.Mode)); !ok {
		return l, s3xml.ErrMalformed(errors.New("the Mode must be GOVERNANCE or COMPLIANCE"))
	}

	n, maxValue := &l.Days, lockDaysMax
	given := d.Days
	if d.Years != nil {
		n = &l.Years
		maxValue = lockYearsMax
		given = d.Years
	}
	*n = *given
	if *n < 1 {
		return l, s3err.New("InvalidRetentionPeriod",
			"Default retention period must be a positive integer value.")
	} else if *n > maxValue {
		return l, s3err.New("InvalidRetentionPeriod", "Default retention period too large")
	}
	return l, nil
}
