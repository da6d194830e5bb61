package s3

import (
	"errors"
	"net/http"
	"strings"

	"granary/core/cluster/quorum"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// actionForVersion returns the policy action for an object version, such as s3:GetObjectVersion, or a itself if
// version is empty.
func actionForVersion(a policy.Action, version string) policy.Action {
	if version != "" {
		return a.WithVersionID()
	}
	return a
}

// normalizeVersion returns the version that a version ID refers to, where "" means the current version. In a
// bucket that never had versioning, the null version is the current version.
func normalizeVersion(b *bucket.Bucket, id string) string {
	if b.Versioning == bucket.Unversioned && id == object.NullVersion {
		return ""
	}
	return id
}

// parseVersionID parses the versionId query parameter into c.version.
func (c *request) parseVersionID() error {
	id, ok := c.params.lookup("versionId")
	if ok && id == "" {
		return invalidArgument("versionId", "", "The version ID must not be empty.")
	}
	c.version = normalizeVersion(&c.bucket, id)
	return nil
}

// setVersionHeader sets x-amz-version-id if the version has a client-visible ID.
func (c *request) setVersionHeader(name string) {
	if id := versionIDOf(&c.bucket, name); id != "" {
		c.setHeader("X-Amz-Version-Id", id)
	}
}

// setNewVersionHeader is like setVersionHeader for PutObject and PostObject, which as in S3 do not name the null
// version that they write while versioning is suspended.
func (c *request) setNewVersionHeader(name string) {
	if name != "" && name != object.NullVersion {
		c.setHeader("X-Amz-Version-Id", name)
	}
}

// versionIDOf returns the client-visible ID of a version, or "" for an object in a bucket that never had
// versioning. The version's name takes precedence over the bucket's settings, because this node's copy of the
// settings may be a few seconds older than those under which the replicas accepted the write.
func versionIDOf(b *bucket.Bucket, name string) string {
	if name == "" && b.Versioning != bucket.Unversioned {
		return object.NullVersion
	}
	return name
}

// setDeleteMarkerHeaders sets the delete marker response headers if err reports a delete marker.
func (c *request) setDeleteMarkerHeaders(err error) {
	var m *object.DeleteMarkerError
	if !errors.As(err, &m) || c.opID == opCopyObject || c.opID == opUploadPartCopy {
		return
	}
	c.setHeader("X-Amz-Delete-Marker", "true")
	c.setVersionHeader(m.Version)
	if m.Requested {
		c.setHeader("Allow", http.MethodDelete)
		c.setModifiedHeaders(m.Modified(), m.ExplicitDate != 0)
	}
}

// getVersioning handles the S3 GetBucketVersioning operation.
func (c *request) getVersioning() error {
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("VersioningConfiguration")
		if c.bucket.Versioning != bucket.Unversioned {
			d.writeText("Status", c.bucket.Versioning.String())
		}
		if c.bucket.MFADeleteDisabled {
			d.writeText("MfaDelete", "Disabled")
		}
		d.close("VersioningConfiguration")
	})
}

// putVersioning handles the S3 PutBucketVersioning operation.
func (c *request) putVersioning() error {
	b, err := c.readBufferedBody(settingBodyMax, digestsChecked)
	if err != nil {
		return err
	}
	to, mfaDisabled, err := parseVersioning(b)
	if err != nil {
		return err
	}
	err = c.h.buckets.SetVersioning(c.ctx, c.bucket, to)
	if errors.Is(err, bucket.ErrVersioningRequired) {
		return wrapError("InvalidBucketState", "An Object Lock configuration is present on this bucket, "+
			"so the versioning state cannot be changed.", err)
	}
	if err == nil && mfaDisabled && !c.bucket.MFADeleteDisabled {
		err = quorum.WrapPartialFailure("bucket "+c.bucketName, c.h.buckets.SetMFADeleteDisabled(c.ctx, c.bucket))
	}
	if err != nil {
		return err
	}
	return c.sendEmpty(http.StatusOK)
}

// parseVersioning parses the body of a PutBucketVersioning request. mfaDisabled reports whether it explicitly
// disables MFA delete.
func parseVersioning(b []byte) (to bucket.Versioning, mfaDisabled bool, err error) {
	var x struct {
		Status    string `xml:"Status"`
		MfaDelete string `xml:"MfaDelete"`
	}
	if err := unmarshalConfig(b, "VersioningConfiguration", &x); err != nil {
		return 0, false, err
	}
	status, mfa := strings.TrimSpace(x.Status), strings.TrimSpace(x.MfaDelete)
	if mfa != "" && mfa != "Disabled" {
		return 0, false, newError("NotImplemented", "MfaDelete is not supported, because there are no MFA devices. "+
			"Deny s3:DeleteObjectVersion in the bucket policy instead.").addDetail("Element", "MfaDelete")
	}
	if status == "" {
		return 0, false, newError("IllegalVersioningConfigurationException", "")
	}
	for _, v := range []bucket.Versioning{bucket.Versioned, bucket.Suspended} {
		if status == v.String() {
			return v, mfa != "", nil
		}
	}
	return 0, false, errInvalidConfig("The Status must be Enabled or Suspended.")
}

// listVersions handles the S3 ListObjectVersions operation.
func (c *request) listVersions() error {
	l, err := c.parseListing()
	if err != nil {
		return err
	}
	q := object.VersionsQuery{Prefix: l.query.Prefix, Delimiter: l.query.Delimiter, Max: l.maxKeys,
		KeyMarker: c.params.get("key-marker"), VersionMarker: c.params.get("version-id-marker")}
	if q.VersionMarker != "" && q.KeyMarker == "" {
		return invalidArgument("version-id-marker", sanitizeForMessage(q.VersionMarker),
			"A version-id-marker requires a key-marker.")
	}
	page, err := c.objects.ListVersions(c.ctx, c.bucket.ID, q)
	if err != nil {
		return err
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.urlEncoded = l.urlEncoded
		d.openRoot("ListVersionsResult")
		d.writeText("Name", c.bucket.Name)
		d.writeKey("Prefix", q.Prefix)
		d.writeKey("KeyMarker", q.KeyMarker)
		d.writeText("VersionIdMarker", q.VersionMarker)
		if page.Truncated {
			d.writeKey("NextKeyMarker", page.NextKey)
			d.writeTextIfNotEmpty("NextVersionIdMarker", page.NextVersion)
		}
		l.writePageInfo(d, page.Truncated)
		l.owner.writeOwner("Owner", string(c.bucket.Owner))
		for i := range page.Versions {
			d.writeVersion(&page.Versions[i], &l)
		}
		d.writeCommonPrefixes(page.Prefixes)
		d.close("ListVersionsResult")
	})
}

// writeVersion appends a Version or DeleteMarker element of a ListObjectVersions response.
func (d *xmlWriter) writeVersion(v *object.VersionEntry, l *listParams) {
	name := "Version"
	if v.Marker {
		name = "DeleteMarker"
	}
	d.open(name)
	d.writeKey("Key", string(v.Key))
	d.writeText("VersionId", v.Version)
	d.writeBool("IsLatest", v.Latest)
	if v.Marker {
		d.writeTime("LastModified", v.Modified)
		d.b = append(d.b, l.owner.b...)
	} else {
		d.writeEntryFields(&v.ListEntry, l)
	}
	d.close(name)
}
