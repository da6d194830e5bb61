package objects

import (
	"errors"
	"maps"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// legalHoldStatus maps the state of a legal hold to its name in S3.
var legalHoldStatus = map[bool]string{true: "ON", false: "OFF"}

// setLockHeaders sets the retention and legal hold headers of a version, if the client is allowed to read
// them.
func setLockHeaders(w *response.Writer, a *access.Authorization, info *object.Info) {
	l := info.Lock
	if l.Mode != bucket.NoRetention && a.Allows("s3:GetObjectRetention", info) {
		w.SetHeader(ingest.HeaderLockMode, l.Mode.String())
		w.SetHeader(ingest.HeaderLockUntil, l.RetainUntil().Format(ingest.LockTimeFormat))
	}
	if (l.LegalHold || l.HoldReleased) && a.Allows("s3:GetObjectLegalHold", info) {
		w.SetHeader(ingest.HeaderLegalHold, legalHoldStatus[l.LegalHold])
	}
}

// readVersionLock returns the retention and legal hold of the requested object version.
func readVersionLock(r *request.Request, a *access.Authorization) (object.LockState, error) {
	if a.Bucket.ObjectLock == nil {
		return object.LockState{}, ingest.ErrObjectLockNotEnabled()
	}
	info, err := a.Objects.Head(r.Context, a.Bucket.ID, r.Key, r.Version)
	return info.Lock, err
}

// getRetention handles the S3 GetObjectRetention operation.
func getRetention(w *response.Writer, r *request.Request, a *access.Authorization) error {
	l, err := readVersionLock(r, a)
	if err == nil && l.Mode == bucket.NoRetention {
		err = s3err.New("NoSuchObjectLockConfiguration", "")
	}
	if err != nil {
		return err
	}
	return w.SendXMLResult("Retention", func(d *s3xml.Writer) {
		d.WriteText("Mode", l.Mode.String())
		d.WriteText("RetainUntilDate", l.RetainUntil().Format(ingest.LockTimeFormat))
	})
}

// readLockDocument reads and decodes the body of PutObjectRetention or PutObjectLegalHold. It fails if the
// bucket has no object lock.
func readLockDocument(a *access.Authorization, root string, into any) error {
	if a.Bucket.ObjectLock == nil {
		return ingest.ErrObjectLockNotEnabled()
	}
	return a.ReadConfig(s3xml.SettingBodyMax, root, into)
}

// putRetention handles PutObjectRetention. An empty Retention element removes the retention.
func (h *Handlers) putRetention(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	var x struct {
		Mode  string `xml:"Mode"`
		Until string `xml:"RetainUntilDate"`
	}
	err := readLockDocument(a, "Retention", &x)
	if err != nil {
		return err
	}

	var l object.LockState
	if x.Mode != "" || x.Until != "" {
		mode, ok := bucket.ParseRetentionMode(strings.TrimSpace(x.Mode))
		if !ok || x.Until == "" {
			return s3xml.ErrMalformed(errors.New("a Retention needs a RetainUntilDate and a Mode of GOVERNANCE or " +
				"COMPLIANCE"))
		}
		if l, err = ingest.ParseRetention(r, mode, strings.TrimSpace(x.Until)); err != nil {
			return err
		}
	}

	if err := h.authorizeRetention(r, a, l); err != nil {
		return err
	}
	err = a.Objects.SetRetention(r.Context, a.Bucket.ID, r.Key, r.Version, l, a.BypassesGovernance(r.Key, r.Version))
	return err
}

// authorizeRetention authorizes PutObjectRetention as if the lock in its body had been sent in the headers
// that policies evaluate. It also checks the date against the maximum retention.
func (h *Handlers) authorizeRetention(r *request.Request, a *access.Authorization, l object.LockState) error {
	fields := maps.Clone(r.Headers)
	delete(fields, ingest.HeaderLockMode)
	delete(fields, ingest.HeaderLockUntil)
	if l.Mode != bucket.NoRetention {
		fields.Set(ingest.HeaderLockMode, l.Mode.String())
		fields.Set(ingest.HeaderLockUntil, l.RetainUntil().Format(ingest.LockTimeFormat))
	}
	err := a.Evaluate(&a.Bucket, r.Op.Action, r.Key, fields, a.LazyTags(&a.Bucket, r.Key, r.Version))
	if err != nil {
		return err
	}
	if l.Mode == bucket.NoRetention {
		return nil
	}
	return h.Ingester.Buckets.CheckRetention(&a.Bucket, l.RetainUntil())
}

// getLegalHold handles the S3 GetObjectLegalHold operation.
func getLegalHold(w *response.Writer, r *request.Request, a *access.Authorization) error {
	l, err := readVersionLock(r, a)
	if err == nil && !l.LegalHold && !l.HoldReleased {
		err = s3err.New("NoSuchObjectLockConfiguration", "")
	}
	if err != nil {
		return err
	}
	return w.SendXMLResult("LegalHold", func(d *s3xml.Writer) {
		d.WriteText("Status", legalHoldStatus[l.LegalHold])
	})
}

// putLegalHold handles the S3 PutObjectLegalHold operation.
func putLegalHold(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	var x struct {
		Status string `xml:"Status"`
	}
	if err := readLockDocument(a, "LegalHold", &x); err != nil {
		return err
	}
	status := strings.TrimSpace(x.Status)
	if status != "ON" && status != "OFF" {
		return s3xml.ErrMalformed(errors.New("the Status must be ON or OFF"))
	}

	// The policy sees the status as if it had been sent in the header that its conditions test.
	fields := maps.Clone(r.Headers)
	fields[ingest.HeaderLegalHold] = []string{status}
	err := a.Evaluate(&a.Bucket, r.Op.Action, r.Key, fields, a.LazyTags(&a.Bucket, r.Key, r.Version))
	if err != nil {
		return err
	}

	return a.Objects.SetLegalHold(r.Context, a.Bucket.ID, r.Key, r.Version, status == "ON")
}
