package objects

import (
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/lifecycle"
	"granary/core/store/object"
)

// restoreExpiry is the date until which an object of an archive class is reported as restored. Such objects are
// always readable, but S3 has no way to say so without a date, and clients ask for a restore if it is missing or near.
var restoreExpiry = time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)

// restoreObject handles the S3 RestoreObject operation. It changes nothing, and responds as S3 does for an object
// that has already been restored.
func restoreObject(w *response.Writer, r *request.Request, a *access.Authorization) error {
	if err := checkRestoreRequest(a); err != nil {
		return err
	}
	info, err := a.Objects.Head(r.Context, a.Bucket.ID, r.Key, r.Version)
	if err != nil {
		return err
	}
	if class := object.StorageClassOf(info.Headers); !lifecycle.IsArchiveClass(class) {
		return s3err.New("InvalidObjectState", "").AddDetail("StorageClass", class)
	}
	w.SetVersionHeader(&a.Bucket, info.VersionName)
	return w.SendEmpty(http.StatusOK)
}

// checkRestoreRequest reads and validates the body of a RestoreObject request.
func checkRestoreRequest(a *access.Authorization) error {
	var x struct {
		Days                    *int32
		Tier, Type, Description string
		GlacierJobParameters    struct{ Tier string }
	}
	if err := a.ReadConfig(s3xml.SettingBodyMax, "RestoreRequest", &x); err != nil {
		return err
	}

	if x.Type != "" {
		return s3err.New("NotImplemented", "Restore requests of the type SELECT are not supported.")
	}
	if x.Days != nil && *x.Days < 1 {
		return s3err.InvalidArgument("Days", strconv.FormatInt(int64(*x.Days), 10),
			"The number of days must be at least 1.")
	}
	for _, tier := range []string{x.Tier, x.GlacierJobParameters.Tier} {
		if !slices.Contains([]string{"", "Standard", "Bulk", "Expedited"}, strings.TrimSpace(tier)) {
			return s3xml.ErrMalformed(errors.New("the tier must be Standard, Bulk or Expedited"))
		}
	}
	return nil
}

// setRestoreHeader reports an object of an archive class as restored.
func setRestoreHeader(w *response.Writer, info *object.Info) {
	if lifecycle.IsArchiveClass(object.StorageClassOf(info.Headers)) {
		w.SetHeader("X-Amz-Restore", `ongoing-request="false", expiry-date="`+restoreExpiry.Format(http.TimeFormat)+`"`)
	}
}

// requestsRestoreStatus reports whether a listing asks for the RestoreStatus of its entries.
func requestsRestoreStatus(r *request.Request) bool {
	return slices.ContainsFunc(r.Headers["X-Amz-Optional-Object-Attributes"],
		func(names string) bool { return strings.Contains(names, "RestoreStatus") })
}

// writeRestoreStatus appends the RestoreStatus element of a listed object, if its class has one.
func writeRestoreStatus(d *s3xml.Writer, class string) {
	if lifecycle.IsArchiveClass(class) {
		d.Open("RestoreStatus")
		d.WriteBool("IsRestoreInProgress", false)
		d.WriteTime("RestoreExpiryDate", restoreExpiry)
		d.Close("RestoreStatus")
	}
}
