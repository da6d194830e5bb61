package buckets

import (
	"errors"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/cluster/quorum"
	s3client "granary/core/s3/client"
	"granary/core/store/bucket"
)

// getVersioning handles the S3 GetBucketVersioning operation.
func getVersioning(w *response.Writer, _ *request.Request, a *access.Authorization) error {
	if a.Bucket.Trash {
		w.SetHeader(s3client.HeaderTrash, "true")
	}
	return w.SendXMLResult("VersioningConfiguration", func(d *s3xml.Writer) {
		if a.Bucket.Versioning != bucket.Unversioned {
			d.WriteText("Status", a.Bucket.Versioning.String())
		}
		if a.Bucket.MFADeleteDisabled {
			d.WriteText("MfaDelete", "Disabled")
		}
	})
}

// putVersioning handles the S3 PutBucketVersioning operation.
func (h *Handlers) putVersioning(_ *response.Writer, r *request.Request, a *access.Authorization) error {
	to, mfaDisabled, err := readVersioning(a)
	if err != nil {
		return err
	}

	err = h.Buckets.SetVersioning(r.Context, a.Bucket, to)
	if errors.Is(err, bucket.ErrVersioningRequired) {
		return s3err.Wrap("InvalidBucketState", "An Object Lock configuration is present on this bucket, "+
			"so the versioning state cannot be changed.", err)
	}

	// This second write can fail after the first has taken effect, which its error must say.
	if err == nil && mfaDisabled && !a.Bucket.MFADeleteDisabled {
		err = quorum.WrapPartialFailure("bucket "+r.BucketName, h.Buckets.SetMFADeleteDisabled(r.Context, a.Bucket))
	}
	return err
}

// readVersioning reads the body of a PutBucketVersioning request. mfaDisabled reports whether it explicitly
// disables MFA delete.
func readVersioning(a *access.Authorization) (to bucket.Versioning, mfaDisabled bool, err error) {
	var x struct {
		Status    string `xml:"Status"`
		MfaDelete string `xml:"MfaDelete"`
	}
	if err := a.ReadConfig(s3xml.SettingBodyMax, "VersioningConfiguration", &x); err != nil {
		return 0, false, err
	}

	status, mfa := strings.TrimSpace(x.Status), strings.TrimSpace(x.MfaDelete)
	if mfa != "" && mfa != "Disabled" {
		return 0, false, s3err.New("NotImplemented", "MfaDelete is not supported, because there are no MFA devices. "+
			"Deny s3:DeleteObjectVersion in the bucket policy instead.").AddDetail("Element", "MfaDelete")
	}
	if status == "" {
		return 0, false, s3err.New("IllegalVersioningConfigurationException", "")
	}

	for _, v := range []bucket.Versioning{bucket.Versioned, bucket.Suspended} {
		if status == v.String() {
			return v, mfa != "", nil
		}
	}
	return 0, false, s3xml.ErrInvalidConfig("The Status must be Enabled or Suspended.")
}
