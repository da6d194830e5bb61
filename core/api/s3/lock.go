package s3

import (
	"errors"
	"maps"
	"net/http"
	"strings"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/object"
)

// The object lock headers, used in both requests and responses.
const (
	headerLockMode  = "X-Amz-Object-Lock-Mode"
	headerLockUntil = "X-Amz-Object-Lock-Retain-Until-Date"
	headerLegalHold = "X-Amz-Object-Lock-Legal-Hold"
)

const (
	// lockDaysMax and lockYearsMax limit a bucket's default retention period.
	lockDaysMax  = 36_500
	lockYearsMax = 100
	// lockTimeFormat is the format of retain-until dates.
	lockTimeFormat = "2006-01-02T15:04:05.000Z"
)

// errObjectLockNotEnabled returns the error for an object lock request on a bucket without object lock.
func errObjectLockNotEnabled() error {
	return newError("InvalidRequest", "Bucket is missing Object Lock Configuration")
}

// applyLockHeaders validates the object lock headers of the request and stores the lock in c.write.
func (c *request) applyLockHeaders() error {
	var l object.LockState
	mode, until := c.headers.Get(headerLockMode), c.headers.Get(headerLockUntil)
	hold := c.headers.Get(headerLegalHold)
	requested := mode != "" || until != "" || hold != ""
	m, ok := bucket.ParseRetentionMode(mode)
	switch {
	case requested && c.bucket.ObjectLock == nil:
		return errObjectLockNotEnabled()
	case (mode == "") != (until == ""):
		return invalidArgument("x-amz-object-lock-mode", sanitizeForMessage(mode),
			"x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied")
	case hold != "" && hold != "ON" && hold != "OFF":
		return invalidArgument("x-amz-object-lock-legal-hold", sanitizeForMessage(hold),
			"Legal Hold must be either of 'ON' or 'OFF'")
	case mode != "" && !ok:
		return invalidArgument("x-amz-object-lock-mode", sanitizeForMessage(mode), "Unknown wormMode directive.")
	case ok:
		var err error
		if l, err = c.parseRetention(m, until); err != nil {
			return err
		}
		if err := c.authorizeExtraAction("s3:PutObjectRetention"); err != nil {
			return err
		}
		if err := c.h.buckets.CheckRetention(&c.bucket, l.RetainUntil()); err != nil {
			return err
		}
	}
	if l.LegalHold = hold == "ON"; hold != "" {
		if err := c.authorizeExtraAction("s3:PutObjectLegalHold"); err != nil {
			return err
		}
	}
	c.write.Lock = l
	return nil
}

// parseRetention parses a retain-until date, which must be in the future, and returns the corresponding lock.
func (c *request) parseRetention(mode bucket.RetentionMode, until string) (l object.LockState, err error) {
	date, err := time.Parse(time.RFC3339, until)
	if err != nil {
		return l, invalidArgument("RetainUntilDate", sanitizeForMessage(until),
			"The retain until date must be provided in ISO 8601 format")
	}
	if !date.After(c.h.env.Wall()) {
		return l, invalidArgument("RetainUntilDate", sanitizeForMessage(until),
			"The retain until date must be in the future!")
	}
	return object.LockState{Mode: mode, Until: date.UnixMilli()}, nil
}

// bypassesGovernance reports whether the request asks to bypass governance retention on a version and is
// allowed to.
func (c *request) bypassesGovernance(key object.Key, version string) bool {
	return c.requestsGovernanceBypass() && c.authorizeVersionAction("s3:BypassGovernanceRetention", key, version) == nil
}

// requestsGovernanceBypass reports whether the request sets x-amz-bypass-governance-retention.
func (c *request) requestsGovernanceBypass() bool {
	return strings.EqualFold(c.headers.Get("X-Amz-Bypass-Governance-Retention"), "true")
}

// legalHoldStatus maps the state of a legal hold to its name in S3.
var legalHoldStatus = map[bool]string{true: "ON", false: "OFF"}

// setLockHeaders sets the retention and legal hold headers of a version, if the client is allowed to read
// them.
func (c *request) setLockHeaders(info *object.Info) {
	l := info.Lock
	if l.Mode != bucket.NoRetention && c.isActionAllowed("s3:GetObjectRetention", info) {
		c.setHeader(headerLockMode, l.Mode.String())
		c.setHeader(headerLockUntil, l.RetainUntil().Format(lockTimeFormat))
	}
	if (l.LegalHold || l.HoldReleased) && c.isActionAllowed("s3:GetObjectLegalHold", info) {
		c.setHeader(headerLegalHold, legalHoldStatus[l.LegalHold])
	}
}

// getObjectLock handles the S3 GetObjectLockConfiguration operation.
func (c *request) getObjectLock() error {
	l := c.bucket.ObjectLock
	if l == nil {
		return newError("ObjectLockConfigurationNotFoundError", "").addDetail("BucketName", c.bucketName)
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("ObjectLockConfiguration")
		d.writeText("ObjectLockEnabled", "Enabled")
		if l.Mode != bucket.NoRetention {
			d.open("Rule")
			d.open("DefaultRetention")
			d.writeText("Mode", l.Mode.String())
			if l.Years > 0 {
				d.writeInt("Years", int64(l.Years))
			} else {
				d.writeInt("Days", int64(l.Days))
			}
			d.close("DefaultRetention")
			d.close("Rule")
		}
		d.close("ObjectLockConfiguration")
	})
}

// putObjectLock handles the S3 PutObjectLockConfiguration operation.
func (c *request) putObjectLock() error {
	b, err := c.readBufferedBody(settingBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	l, err := parseObjectLock(b)
	if err != nil {
		return err
	}
	if c.bucket.ObjectLock == nil {
		if err := c.checkCanEnableObjectLock(); err != nil {
			return err
		}
	}
	err = c.h.buckets.SetObjectLock(c.ctx, c.bucket, l)
	if errors.Is(err, bucket.ErrVersioningRequired) {
		return wrapError("InvalidBucketState",
			"Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration", err)
	}
	if err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}

// checkCanEnableObjectLock checks that the access key may enable object lock. It looks the key up again, because
// the client can delay the end of the request body arbitrarily.
func (c *request) checkCanEnableObjectLock() error {
	who, err := c.caller, error(nil)
	if who != nil {
		who, err = c.h.keys.RefreshCaller(c.ctx, who)
	}
	if err == nil && (who == nil || !who.Principal.EnableObjectLock) {
		return newError("AccessDenied",
			"This access key is not allowed to enable object lock. Use a key that was created with "+
				"--enable-object-lock.")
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
	if err := unmarshalConfig(b, "ObjectLockConfiguration", &x); err != nil {
		return l, err
	}
	if strings.TrimSpace(x.Enabled) != "Enabled" {
		return l, errMalformedXML(errors.New("ObjectLockEnabled must be Enabled"))
	}
	if x.Rule == nil {
		return l, nil
	}
	d := x.Rule.Default
	if d == nil || (d.Days == nil) == (d.Years == nil) {
		return l, errMalformedXML(errors.New("a DefaultRetention needs either Days or Years"))
	}
	var ok bool
	if l.Mode, ok = bucket.ParseRetentionMode(strings.TrimSpace(d.Mode)); !ok {
		return l, errMalformedXML(errors.New("the Mode must be GOVERNANCE or COMPLIANCE"))
	}
	n, maxValue := &l.Days, lockDaysMax
	given := d.Days
	if d.Years != nil {
		n, maxValue, given = &l.Years, lockYearsMax, d.Years
	}
	if *n = *given; *n < 1 {
		return l, newError("InvalidRetentionPeriod",
			"Default retention period must be a positive integer value.")
	} else if *n > maxValue {
		return l, newError("InvalidRetentionPeriod", "Default retention period too large")
	}
	return l, nil
}

// readVersionLock returns the retention and legal hold of the requested object version.
func (c *request) readVersionLock() (object.LockState, error) {
	if c.bucket.ObjectLock == nil {
		return object.LockState{}, errObjectLockNotEnabled()
	}
	info, err := c.objects.Head(c.ctx, c.bucket.ID, c.key, c.version)
	return info.Lock, err
}

// getRetention handles the S3 GetObjectRetention operation.
func (c *request) getRetention() error {
	l, err := c.readVersionLock()
	if err == nil && l.Mode == bucket.NoRetention {
		err = newError("NoSuchObjectLockConfiguration", "")
	}
	if err != nil {
		return err
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("Retention")
		d.writeText("Mode", l.Mode.String())
		d.writeText("RetainUntilDate", l.RetainUntil().Format(lockTimeFormat))
		d.close("Retention")
	})
}

// readLockDocument reads and decodes the body of PutObjectRetention or PutObjectLegalHold. It fails if the
// bucket has no object lock.
func (c *request) readLockDocument(root string, into any) error {
	if c.bucket.ObjectLock == nil {
		return errObjectLockNotEnabled()
	}
	b, err := c.readBufferedBody(settingBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	return unmarshalConfig(b, root, into)
}

// putRetention handles PutObjectRetention. An empty Retention element removes the retention.
func (c *request) putRetention() error {
	var x struct {
		Mode  string `xml:"Mode"`
		Until string `xml:"RetainUntilDate"`
	}
	err := c.readLockDocument("Retention", &x)
	if err != nil {
		return err
	}
	var l object.LockState
	if x.Mode != "" || x.Until != "" {
		mode, ok := bucket.ParseRetentionMode(strings.TrimSpace(x.Mode))
		if !ok || x.Until == "" {
			return errMalformedXML(errors.New("a Retention needs a RetainUntilDate and a Mode of GOVERNANCE or " +
				"COMPLIANCE"))
		}
		if l, err = c.parseRetention(mode, strings.TrimSpace(x.Until)); err != nil {
			return err
		}
	}
	if err := c.authorizeRetention(l); err != nil {
		return err
	}
	err = c.objects.SetRetention(c.ctx, c.bucket.ID, c.key, c.version, l, c.bypassesGovernance(c.key, c.version))
	if err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}

// authorizeRetention authorizes PutObjectRetention as if the lock in its body had been sent in the headers
// that policies evaluate. It also checks the date against the maximum retention.
func (c *request) authorizeRetention(l object.LockState) error {
	fields := maps.Clone(c.headers)
	delete(fields, headerLockMode)
	if delete(fields, headerLockUntil); l.Mode != bucket.NoRetention {
		fields.Set(headerLockMode, l.Mode.String())
		fields.Set(headerLockUntil, l.RetainUntil().Format(lockTimeFormat))
	}
	err := c.evaluatePolicy(&c.bucket, c.op.action, c.key, fields, c.lazyTagsOf(&c.bucket, c.key, c.version))
	if err != nil || l.Mode == bucket.NoRetention {
		return err
	}
	return c.h.buckets.CheckRetention(&c.bucket, l.RetainUntil())
}

// getLegalHold handles the S3 GetObjectLegalHold operation.
func (c *request) getLegalHold() error {
	l, err := c.readVersionLock()
	if err != nil {
		return err
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("LegalHold")
		d.writeText("Status", legalHoldStatus[l.LegalHold])
		d.close("LegalHold")
	})
}

// putLegalHold handles the S3 PutObjectLegalHold operation.
func (c *request) putLegalHold() error {
	var x struct {
		Status string `xml:"Status"`
	}
	if err := c.readLockDocument("LegalHold", &x); err != nil {
		return err
	}
	status := strings.TrimSpace(x.Status)
	if status != "ON" && status != "OFF" {
		return errMalformedXML(errors.New("the Status must be ON or OFF"))
	}
	fields := maps.Clone(c.headers)
	fields[headerLegalHold] = []string{status}
	err := c.evaluatePolicy(&c.bucket, c.op.action, c.key, fields, c.lazyTagsOf(&c.bucket, c.key, c.version))
	if err != nil {
		return err
	}
	if err := c.objects.SetLegalHold(c.ctx, c.bucket.ID, c.key, c.version, status == "ON"); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}
