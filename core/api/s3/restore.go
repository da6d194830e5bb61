package s3

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/s3/lifecycle"
	"granary/core/store/object"
)

// restoreExpiry is the date until which an object of an archive class is reported as restored. Such objects are
// always readable, but S3 has no way to say so without a date, and clients ask for a restore if it is missing or near.
var restoreExpiry = time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)

// restoreObject handles the S3 RestoreObject operation. It changes nothing, and responds as S3 does for an object
// that has already been restored.
func (c *request) restoreObject() error {
	b, err := c.readBufferedBody(settingBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	if err := checkRestoreRequest(b); err != nil {
		return err
	}
	info, err := c.objects.Head(c.ctx, c.bucket.ID, c.key, c.version)
	if err != nil {
		return err
	}
	if class := object.StorageClassOf(info.Headers); !lifecycle.IsArchiveClass(class) {
		return newError("InvalidObjectState", "").addDetail("StorageClass", class)
	}
	c.setVersionHeader(info.VersionName)
	return c.sendEmpty(http.StatusOK)
}

// checkRestoreRequest validates the body of a RestoreObject request.
func checkRestoreRequest(b []byte) error {
	var x struct {
		Days                    *int32
		Tier, Type, Description string
		GlacierJobParameters    struct{ Tier string }
	}
	if err := unmarshalConfig(b, "RestoreRequest", &x); err != nil {
		return err
	}
	if x.Type != "" {
		return newError("NotImplemented", "Restore requests of the type SELECT are not supported.")
	}
	if x.Days != nil && *x.Days < 1 {
		return invalidArgument("Days", itoa(int64(*x.Days)), "The number of days must be at least 1.")
	}
	for _, tier := range []string{x.Tier, x.GlacierJobParameters.Tier} {
		if !slices.Contains([]string{"", "Standard", "Bulk", "Expedited"}, strings.TrimSpace(tier)) {
			return errMalformedXML(errors.New("the tier must be Standard, Bulk or Expedited"))
		}
	}
	return nil
}

// setRestoreHeader reports an object of an archive class as restored.
func (c *request) setRestoreHeader(info *object.Info) {
	if lifecycle.IsArchiveClass(object.StorageClassOf(info.Headers)) {
		c.setHeader("X-Amz-Restore", `ongoing-request="false", expiry-date="`+restoreExpiry.Format(http.TimeFormat)+`"`)
	}
}

// requestsRestoreStatus reports whether a listing asks for the RestoreStatus of its entries.
func (c *request) requestsRestoreStatus() bool {
	return slices.ContainsFunc(c.headers["X-Amz-Optional-Object-Attributes"],
		func(names string) bool { return strings.Contains(names, "RestoreStatus") })
}

// writeRestoreStatus appends the RestoreStatus element of a listed object, if its class has one.
func (d *xmlWriter) writeRestoreStatus(class string) {
	if lifecycle.IsArchiveClass(class) {
		d.open("RestoreStatus")
		d.writeBool("IsRestoreInProgress", false)
		d.writeTime("RestoreExpiryDate", restoreExpiry)
		d.close("RestoreStatus")
	}
}
