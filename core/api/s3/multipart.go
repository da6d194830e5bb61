package s3

import (
	"encoding/hex"
	"net/http"
	"net/url"
	"slices"
	"time"

	"granary/core/s3/auth"
	"granary/core/store/object"
)

// createUpload handles the S3 CreateMultipartUpload operation.
func (c *request) createUpload() error {
	headers, err := c.newObjectHeaders()
	if err != nil {
		return err
	}
	algo, err := auth.ParseAlgorithm(c.headers.Get("X-Amz-Checksum-Algorithm"))
	if err != nil {
		return err
	}
	typ, err := auth.ParseChecksumType(c.headers.Get("X-Amz-Checksum-Type"), algo)
	if err != nil {
		return err
	}
	if err := c.applyLockHeaders(); err != nil {
		return err
	}
	request := c.encodeUploadRequest()
	if err := c.reserveQuota("", 0, object.EstimateQuotaBytes(c.key, headers)+int64(len(request))); err != nil {
		return err
	}
	id, err := c.objects.CreateUpload(c.ctx, c.bucket.ID, c.key, headers, algo.String(), typ.String(),
		c.ssec, object.UploadOptions{Lock: c.write.Lock, Modified: c.modified, Request: request})
	if err != nil {
		return err
	}
	c.setAbortHeaders(c.h.env.Wall())
	if algo != auth.NoAlgorithm {
		c.setHeader("X-Amz-Checksum-Algorithm", algo.String())
		c.setHeader("X-Amz-Checksum-Type", typ.String())
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("InitiateMultipartUploadResult")
		d.writeText("Bucket", c.bucket.Name)
		d.writeText("Key", string(c.key))
		d.writeText("UploadId", id.String())
		d.close("InitiateMultipartUploadResult")
	})
}

// setAbortHeaders sets x-amz-abort-date and x-amz-abort-rule-id if a lifecycle rule will abort the upload.
func (c *request) setAbortHeaders(initiated time.Time) {
	if at, rule, ok := c.bucket.Lifecycle.AbortTime(c.h.lifecycleDay, string(c.key), initiated); ok {
		c.setHeader("X-Amz-Abort-Date", formatHTTPTime(at))
		c.setHeader("X-Amz-Abort-Rule-Id", url.PathEscape(rule))
	}
}

// parseUploadID parses the output of UploadID.String. It returns NoSuchUpload for any other text.
func parseUploadID(value string) (id object.UploadID, err error) {
	if len(value) != 2*len(id) {
		return id, newError("NoSuchUpload", "").addDetail("UploadId", sanitizeForMessage(value))
	}
	if _, err := hex.Decode(id[:], []byte(value)); err != nil {
		return id, newError("NoSuchUpload", "").addDetail("UploadId", sanitizeForMessage(value))
	}
	return id, nil
}

// uploadID parses the uploadId query parameter.
func (c *request) uploadID() (object.UploadID, error) { return parseUploadID(c.params.get("uploadId")) }

// parseUploadIDAndPartNumber parses the uploadId and partNumber query parameters.
func (c *request) parseUploadIDAndPartNumber() (object.UploadID, int, error) {
	n, err := parsePartNumber(c.params.get("partNumber"))
	if err != nil {
		return object.UploadID{}, 0, err
	}
	id, err := c.uploadID()
	return id, n, err
}

// uploadPart handles the S3 UploadPart operation.
func (c *request) uploadPart() error {
	id, n, err := c.parseUploadIDAndPartNumber()
	if err != nil {
		return err
	}
	body, err := c.newVerifyingReader("")
	if err != nil {
		return err
	}
	if err := c.reservePartQuota(body.size); err != nil {
		return err
	}
	part, err := c.objects.PutPart(c.ctx, c.bucket.ID, c.key, id, n, body.size, body,
		object.PartOptions{Deduplicate: c.mayDeduplicate()})
	if err != nil {
		return body.preferReadError(err)
	}
	c.setHeader("Etag", quoteETag(part.ETag))
	sums := part.Checksums
	if sent := body.body.Sums().Checksum.Algorithm; sent != auth.NoAlgorithm {
		sums = checksumsOf(sums, sent.String())
	}
	c.setChecksumHeaders(sums)
	return c.sendEmpty(http.StatusOK)
}

// abortUpload handles the S3 AbortMultipartUpload operation.
func (c *request) abortUpload() error {
	id, err := c.uploadID()
	if err != nil {
		return err
	}
	if err := c.objects.AbortUpload(c.ctx, c.bucket.ID, c.key, id); err != nil {
		return err
	}
	return c.sendEmpty(http.StatusNoContent)
}

// listParts handles the S3 ListParts operation.
func (c *request) listParts() error {
	id, err := c.uploadID()
	if err != nil {
		return err
	}
	maxParts, err := c.parsePageLimit("max-parts")
	if err != nil {
		return err
	}
	after, err := c.parseNumberParam("part-number-marker", 0, object.PartMax)
	if err != nil {
		return err
	}
	urlEncoded, err := c.parseEncodingType()
	if err != nil {
		return err
	}
	parts, truncated, up, err := c.objects.ListParts(c.ctx, c.bucket.ID, c.key, id, int(after), max(maxParts, 1))
	if err != nil {
		return err
	}
	if maxParts == 0 {
		parts, truncated = nil, false
	}
	c.setAbortHeaders(up.Initiated)
	return c.sendXMLResult(func(d *xmlWriter) {
		d.urlEncoded = urlEncoded
		d.openRoot("ListPartsResult")
		d.writeText("Bucket", c.bucket.Name)
		d.writeKey("Key", string(c.key))
		d.writeText("UploadId", id.String())
		d.writeOwner("Initiator", string(c.bucket.Owner))
		d.writeOwner("Owner", string(c.bucket.Owner))
		d.writeText("StorageClass", up.Class)
		d.writeInt("PartNumberMarker", after)
		d.writeNextPartNumberMarker(parts)
		d.writeInt("MaxParts", int64(maxParts))
		d.writeBool("IsTruncated", truncated)
		d.writeTextIfNotEmpty("ChecksumAlgorithm", up.Algo)
		d.writeTextIfNotEmpty("ChecksumType", up.Type)
		for i := range parts {
			d.writePart(&parts[i], up.Algo)
		}
		d.close("ListPartsResult")
	})
}

// writeNextPartNumberMarker appends the number of the last part of a page. As in S3, it is 0 for an empty page.
func (d *xmlWriter) writeNextPartNumberMarker(page []object.PartInfo) {
	last := 0
	if len(page) > 0 {
		last = page[len(page)-1].Number
	}
	d.writeInt("NextPartNumberMarker", int64(last))
}

// checksumsOf returns the checksum with the given algorithm, if any. A part stores further checksums that its
// upload may need, which S3 does not report.
func checksumsOf(sums []object.Checksum, algo string) []object.Checksum {
	if i := slices.IndexFunc(sums, func(s object.Checksum) bool { return s.Algo == algo }); i >= 0 {
		return sums[i : i+1]
	}
	return nil
}

// writePart appends a Part element of a ListParts response. algo is the upload's checksum algorithm.
func (d *xmlWriter) writePart(p *object.PartInfo, algo string) {
	d.open("Part")
	d.writeInt("PartNumber", int64(p.Number))
	d.writeTime("LastModified", p.Modified)
	d.writeETag(p.ETag)
	d.writeInt("Size", p.Size)
	d.writePartChecksums(checksumsOf(p.Checksums, algo))
	d.close("Part")
}

// writePartChecksums appends the checksum elements of a part. Parts have no checksum type.
func (d *xmlWriter) writePartChecksums(sums []object.Checksum) {
	for _, s := range sums {
		if checksumHeader(s.Algo) != "" {
			d.writeText("Checksum"+s.Algo, s.Value)
		}
	}
}

// listUploads handles the S3 ListMultipartUploads operation.
func (c *request) listUploads() error {
	maxUploads, err := c.parsePageLimit("max-uploads")
	if err != nil {
		return err
	}
	urlEncoded, err := c.parseEncodingType()
	if err != nil {
		return err
	}
	prefix, delimiter := c.params.get("prefix"), c.params.get("delimiter")
	keyMarker, uploadMarker := c.params.get("key-marker"), c.params.get("upload-id-marker")
	if keyMarker == "" {
		uploadMarker = "" // S3 ignores upload-id-marker without key-marker
	}
	var page object.UploadsPage
	if maxUploads > 0 {
		page, err = c.objects.ListUploads(c.ctx, c.bucket.ID, prefix, delimiter, keyMarker, uploadMarker, maxUploads)
		if err != nil {
			return err
		}
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.urlEncoded = urlEncoded
		d.openRoot("ListMultipartUploadsResult")
		d.writeText("Bucket", c.bucket.Name)
		d.writeKey("KeyMarker", keyMarker)
		d.writeText("UploadIdMarker", uploadMarker)
		if n := len(page.Uploads); !page.Truncated && n > 0 { // S3 names the last upload even on the last page
			page.NextKey, page.NextUpload = string(page.Uploads[n-1].Key), page.Uploads[n-1].ID.String()
		} else if !page.Truncated {
			page.NextKey, page.NextUpload = "", ""
		}
		d.writeKey("NextKeyMarker", page.NextKey)
		d.writeText("NextUploadIdMarker", page.NextUpload)
		d.writeKeyIfNotEmpty("Prefix", prefix)
		d.writeKeyIfNotEmpty("Delimiter", delimiter)
		if urlEncoded {
			d.writeText("EncodingType", "url")
		}
		d.writeInt("MaxUploads", int64(maxUploads))
		d.writeBool("IsTruncated", page.Truncated)
		for i := range page.Uploads {
			d.writeUpload(&page.Uploads[i], string(c.bucket.Owner))
		}
		d.writeCommonPrefixes(page.Prefixes)
		d.close("ListMultipartUploadsResult")
	})
}

// writeUpload appends an Upload element of a ListMultipartUploads response.
func (d *xmlWriter) writeUpload(u *object.UploadInfo, owner string) {
	d.open("Upload")
	d.writeKey("Key", string(u.Key))
	d.writeText("UploadId", u.ID.String())
	d.writeOwner("Initiator", owner)
	d.writeOwner("Owner", owner)
	d.writeText("StorageClass", u.Class)
	d.writeTime("Initiated", u.Initiated)
	d.writeTextIfNotEmpty("ChecksumAlgorithm", u.Algo)
	d.writeTextIfNotEmpty("ChecksumType", u.Type)
	d.close("Upload")
}
