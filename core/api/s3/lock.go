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

// The headers of a version's lock, in requests and answers.
const (
	headerLockMode  = "X-Amz-Object-Lock-Mode"
	headerLockUntil = "X-Amz-Object-Lock-Retain-Until-Date"
	headerLegalHold = "X-Amz-Object-Lock-Legal-Hold"
)

const (
	// lockDaysMax and lockYearsMax bound a default retention.
	lockDaysMax  = 36_500
	lockYearsMax = 100
	// lockTime is the form of dates in headers.
	lockTime = "2006-01-02T15:04:05.000Z"
)

// errNoLock refuses a lock in a bucket that has no object lock.
func errNoLock() error {
	return refuse("InvalidRequest", "Bucket is missing Object Lock Configuration")
}

// takeLock validates the object lock headers of the request and stores the lock in c.write.
func (c *call) takeLock() error {
	var l object.Lock
	mode, until := c.fields.Get(headerLockMode), c.fields.Get(headerLockUntil)
	hold := c.fields.Get(headerLegalHold)
	asked := mode != "" || until != "" || hold != ""
	m, ok := bucket.ParseRetentionMode(mode)
	switch {
	case asked && c.bucket.ObjectLock == nil:
		return errNoLock()
	case (mode == "") != (until == ""):
		return invalidArgument("x-amz-object-lock-mode", printable(mode),
			"x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied")
	case hold != "" && hold != "ON" && hold != "OFF":
		return invalidArgument("x-amz-object-lock-legal-hold", printable(hold),
			"Legal Hold must be either of 'ON' or 'OFF'")
	case mode != "" && !ok:
		return invalidArgument("x-amz-object-lock-mode", printable(mode), "Unknown wormMode directive.")
	case ok:
		var err error
		if l, err = c.retention(m, until); err != nil {
			return err
		}
		if err := c.require("s3:PutObjectRetention"); err != nil {
			return err
		}
		if err := c.h.buckets.CheckRetention(&c.bucket, l.Date()); err != nil {
			return err
		}
	}
	if l.Hold = hold == "ON"; hold != "" {
		if err := c.require("s3:PutObjectLegalHold"); err != nil {
			return err
		}
	}
	c.write.Lock = l
	return nil
}

// retention returns a retention until a date, which must be in the future.
func (c *call) retention(mode bucket.RetentionMode, until string) (l object.Lock, err error) {
	date, err := time.Parse(time.RFC3339, until)
	if err != nil {
		return l, invalidArgument("RetainUntilDate", printable(until),
			"The retain until date must be provided in ISO 8601 format")
	}
	if !date.After(c.h.env.Wall()) {
		return l, invalidArgument("RetainUntilDate", printable(until),
			"The retain until date must be in the future!")
	}
	return object.Lock{Mode: mode, Until: date.UnixMilli()}, nil
}

// bypasses reports whether the request may ignore a version's retention in governance mode, and wants to.
func (c *call) bypasses(key object.Key, version string) bool {
	return c.asksToBypass() && c.allowVersion("s3:BypassGovernanceRetention", key, version) == nil
}

// asksToBypass reports whether the request asks to ignore retention in governance mode.
func (c *call) asksToBypass() bool {
	return strings.EqualFold(c.fields.Get("X-Amz-Bypass-Governance-Retention"), "true")
}

// onOff are the states of a legal hold.
var onOff = map[bool]string{true: "ON", false: "OFF"}

// tellLock sends the headers of a version's lock, if the client may see it.
func (c *call) tellLock(info *object.Info) {
	l := info.Lock
	if l.Mode != bucket.NoRetention && c.maySee("s3:GetObjectRetention", info) {
		c.set(headerLockMode, l.Mode.String())
		c.set(headerLockUntil, l.Date().Format(lockTime))
	}
	if (l.Hold || l.Released) && c.maySee("s3:GetObjectLegalHold", info) {
		c.set(headerLegalHold, onOff[l.Hold])
	}
}

// getObjectLock answers GetObjectLockConfiguration.
func (c *call) getObjectLock() error {
	l := c.bucket.ObjectLock
	if l == nil {
		return refuse("ObjectLockConfigurationNotFoundError", "")
	}
	return c.document(func(d *doc) {
		d.begin("ObjectLockConfiguration")
		d.text("ObjectLockEnabled", "Enabled")
		if l.Mode != bucket.NoRetention {
			d.open("Rule")
			d.open("DefaultRetention")
			d.text("Mode", l.Mode.String())
			if l.Years > 0 {
				d.int("Years", int64(l.Years))
			} else {
				d.int("Days", int64(l.Days))
			}
			d.close("DefaultRetention")
			d.close("Rule")
		}
		d.close("ObjectLockConfiguration")
	})
}

// putObjectLock answers PutObjectLockConfiguration.
func (c *call) putObjectLock() error {
	b, err := c.readDocument(settingMax, digestsChecked)
	if err != nil {
		return err
	}
	l, err := parseObjectLock(b)
	if err != nil {
		return err
	}
	if c.bucket.ObjectLock == nil {
		if err := c.requireLockRight(); err != nil {
			return err
		}
	}
	err = c.h.buckets.SetObjectLock(c.ctx, c.bucket, l)
	if errors.Is(err, bucket.ErrVersionsNeeded) {
		return refuseCause("InvalidBucketState",
			"Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration", err)
	}
	if err != nil {
		return err
	}
	return c.empty(http.StatusOK)
}

// requireLockRight checks that the signer may enable object lock. It looks the key up again, because the
// client chooses when its request body ends.
func (c *call) requireLockRight() error {
	k, _, err := c.h.buckets.Secrets(c.ctx, c.signer.ID)
	gone := errors.Is(err, bucket.ErrNoSuchKey) || errors.Is(err, bucket.ErrKeyEnded)
	if gone || err == nil && !k.EnableObjectLock {
		return refuse("AccessDenied",
			"This key may not enable object lock. Use a key that was created with --enable-object-lock.")
	}
	return err
}

// parseObjectLock parses the document of a PutObjectLockConfiguration.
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
	if err := unmarshal(b, "ObjectLockConfiguration", &x); err != nil {
		return l, err
	}
	if strings.TrimSpace(x.Enabled) != "Enabled" {
		return l, malformed(errors.New("ObjectLockEnabled is not Enabled"))
	}
	if x.Rule == nil {
		return l, nil
	}
	d := x.Rule.Default
	if d == nil || (d.Days == nil) == (d.Years == nil) {
		return l, malformed(errors.New("a DefaultRetention needs either Days or Years"))
	}
	var ok bool
	if l.Mode, ok = bucket.ParseRetentionMode(strings.TrimSpace(d.Mode)); !ok {
		return l, malformed(errors.New("the Mode is neither GOVERNANCE nor COMPLIANCE"))
	}
	n, most := &l.Days, lockDaysMax
	given := d.Days
	if d.Years != nil {
		n, most, given = &l.Years, lockYearsMax, d.Years
	}
	if *n = *given; *n < 1 {
		return l, refuse("InvalidRetentionPeriod",
			"Default retention period must be a positive integer value.")
	} else if *n > most {
		return l, refuse("InvalidRetentionPeriod", "Default retention period too large")
	}
	return l, nil
}

// lockedVersion returns the lock of the version that the request names.
func (c *call) lockedVersion() (object.Lock, error) {
	if c.bucket.ObjectLock == nil {
		return object.Lock{}, errNoLock()
	}
	info, err := c.h.objects.Head(c.ctx, c.bucket.ID, c.key, c.version)
	return info.Lock, err
}

// getRetention answers GetObjectRetention.
func (c *call) getRetention() error {
	l, err := c.lockedVersion()
	if err == nil && l.Mode == bucket.NoRetention {
		err = refuse("NoSuchObjectLockConfiguration", "")
	}
	if err != nil {
		return err
	}
	return c.document(func(d *doc) {
		d.begin("Retention")
		d.text("Mode", l.Mode.String())
		d.text("RetainUntilDate", l.Date().Format(lockTime))
		d.close("Retention")
	})
}

// readLock reads a document about the lock of a version.
func (c *call) readLock(root string, into any) error {
	if c.bucket.ObjectLock == nil {
		return errNoLock()
	}
	b, err := c.readDocument(settingMax, digestsChecked)
	if err != nil {
		return err
	}
	return unmarshal(b, root, into)
}

// putRetention answers PutObjectRetention. An empty document ends the retention.
func (c *call) putRetention() error {
	var x struct {
		Mode  string `xml:"Mode"`
		Until string `xml:"RetainUntilDate"`
	}
	err := c.readLock("Retention", &x)
	if err != nil {
		return err
	}
	var l object.Lock
	if x.Mode != "" || x.Until != "" {
		mode, ok := bucket.ParseRetentionMode(strings.TrimSpace(x.Mode))
		if !ok || x.Until == "" {
			return malformed(errors.New("a Retention needs a RetainUntilDate, and GOVERNANCE or COMPLIANCE"))
		}
		if l, err = c.retention(mode, strings.TrimSpace(x.Until)); err != nil {
			return err
		}
	}
	if err := c.allowRetention(l); err != nil {
		return err
	}
	err = c.h.objects.SetRetention(c.ctx, c.bucket.ID, c.key, c.version, l, c.bypasses(c.key, c.version))
	if err != nil {
		return err
	}
	return c.empty(http.StatusOK)
}

// allowRetention authorizes a PutObjectRetention, as if the date in its body were in the header that policies
// read, and checks the date against the maximum retention.
func (c *call) allowRetention(l object.Lock) error {
	fields := maps.Clone(c.fields)
	if delete(fields, headerLockUntil); l.Mode != bucket.NoRetention {
		fields.Set(headerLockUntil, l.Date().Format(lockTime))
	}
	err := c.judge(&c.bucket, c.op.action, c.key, fields, c.tags(&c.bucket, c.key, c.version))
	if err != nil || l.Mode == bucket.NoRetention {
		return err
	}
	return c.h.buckets.CheckRetention(&c.bucket, l.Date())
}

// getLegalHold answers GetObjectLegalHold.
func (c *call) getLegalHold() error {
	l, err := c.lockedVersion()
	if err != nil {
		return err
	}
	return c.document(func(d *doc) {
		d.begin("LegalHold")
		d.text("Status", onOff[l.Hold])
		d.close("LegalHold")
	})
}

// putLegalHold answers PutObjectLegalHold.
func (c *call) putLegalHold() error {
	var x struct {
		Status string `xml:"Status"`
	}
	if err := c.readLock("LegalHold", &x); err != nil {
		return err
	}
	status := strings.TrimSpace(x.Status)
	if status != "ON" && status != "OFF" {
		return malformed(errors.New("the Status is neither ON nor OFF"))
	}
	if err := c.h.objects.SetHold(c.ctx, c.bucket.ID, c.key, c.version, status == "ON"); err != nil {
		return err
	}
	return c.empty(http.StatusOK)
}
