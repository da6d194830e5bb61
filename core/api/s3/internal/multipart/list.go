package multipart

import (
	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/store/object"
)

// listParts handles the S3 ListParts operation.
func (h *Handlers) listParts(w *response.Writer, r *request.Request, a *access.Authorization) error {
	id, err := r.UploadID()
	if err != nil {
		return err
	}
	maxParts, err := r.ParsePageLimit("max-parts")
	if err != nil {
		return err
	}
	after, err := r.ParseNumberParam("part-number-marker", 0, object.PartMax)
	if err != nil {
		return err
	}
	urlEncoded, err := r.ParseEncodingType()
	if err != nil {
		return err
	}

	// The store is asked even for an empty page, because the response describes the upload.
	parts, truncated, up, err := a.Objects.Uploads().ListParts(r.Context, a.Bucket.ID, r.Key, id, int(after),
		max(maxParts, 1))
	if err != nil {
		return err
	}
	if maxParts == 0 {
		parts, truncated = nil, false
	}

	w.SetAbortHeaders(&a.Bucket, up.Initiated)
	return w.SendXMLResult("ListPartsResult", func(d *s3xml.Writer) {
		d.URLEncoded = urlEncoded
		d.WriteText("Bucket", r.BucketName)
		d.WriteKey("Key", string(r.Key))
		d.WriteText("UploadId", id.String())
		d.WriteOwner("Initiator", string(a.Bucket.Owner))
		d.WriteOwner("Owner", string(a.Bucket.Owner))
		d.WriteText("StorageClass", up.Class)
		d.WriteInt("PartNumberMarker", after)
		d.WriteNextPartNumberMarker(parts)
		d.WriteInt("MaxParts", int64(maxParts))
		d.WriteBool("IsTruncated", truncated)
		d.WriteTextIfNotEmpty("ChecksumAlgorithm", up.Algo)
		d.WriteTextIfNotEmpty("ChecksumType", up.Type)
		for i := range parts {
			writePart(d, &parts[i], up.Algo)
		}
	})
}

// writePart appends a Part element of a ListParts response. algo is the upload's checksum algorithm.
func writePart(d *s3xml.Writer, p *object.PartInfo, algo string) {
	d.Open("Part")
	d.WriteInt("PartNumber", int64(p.Number))
	d.WriteTime("LastModified", p.Modified)
	d.WriteETag(p.ETag)
	d.WriteInt("Size", p.Size)
	d.WritePartChecksums(checksumsOf(p.Checksums, algo))
	d.Close("Part")
}

// listUploads handles the S3 ListMultipartUploads operation.
func listUploads(w *response.Writer, r *request.Request, a *access.Authorization) error {
	maxUploads, err := r.ParsePageLimit("max-uploads")
	if err != nil {
		return err
	}
	urlEncoded, err := r.ParseEncodingType()
	if err != nil {
		return err
	}
	prefix, delimiter := r.Params.Get("prefix"), r.Params.Get("delimiter")
	keyMarker, uploadMarker := r.Params.Get("key-marker"), r.Params.Get("upload-id-marker")
	if keyMarker == "" {
		uploadMarker = "" // S3 ignores upload-id-marker without key-marker
	}

	var page object.UploadsPage
	if maxUploads > 0 {
		page.NextKey, page.NextUpload = keyMarker, uploadMarker
		err = w.SkipEmptyPages(func() (_ int, _ bool, err error) {
			page, err = a.Objects.Uploads().ListUploads(r.Context, a.Bucket.ID, prefix, delimiter, page.NextKey,
				page.NextUpload, maxUploads)
			return len(page.Uploads) + len(page.Prefixes), page.Truncated, err
		})
		if err != nil {
			return err
		}
	}

	return w.SendXMLResult("ListMultipartUploadsResult", func(d *s3xml.Writer) {
		d.URLEncoded = urlEncoded
		d.WriteText("Bucket", r.BucketName)
		d.WriteKey("KeyMarker", keyMarker)
		d.WriteText("UploadIdMarker", uploadMarker)
		if n := len(page.Uploads); !page.Truncated && n > 0 { // S3 names the last upload even on the last page
			page.NextKey, page.NextUpload = string(page.Uploads[n-1].Key), page.Uploads[n-1].ID.String()
		} else if !page.Truncated {
			page.NextKey, page.NextUpload = "", ""
		}
		d.WriteKey("NextKeyMarker", page.NextKey)
		d.WriteText("NextUploadIdMarker", page.NextUpload)
		d.WriteKeyIfNotEmpty("Prefix", prefix)
		d.WriteKeyIfNotEmpty("Delimiter", delimiter)
		if urlEncoded {
			d.WriteText("EncodingType", "url")
		}
		d.WriteInt("MaxUploads", int64(maxUploads))
		d.WriteBool("IsTruncated", page.Truncated)
		for i := range page.Uploads {
			writeUpload(d, &page.Uploads[i], string(a.Bucket.Owner))
		}
		d.WriteCommonPrefixes(page.Prefixes)
	})
}

// writeUpload appends an Upload element of a ListMultipartUploads response.
func writeUpload(d *s3xml.Writer, u *object.UploadInfo, owner string) {
	d.Open("Upload")
	d.WriteKey("Key", string(u.Key))
	d.WriteText("UploadId", u.ID.String())
	d.WriteOwner("Initiator", owner)
	d.WriteOwner("Owner", owner)
	d.WriteText("StorageClass", u.Class)
	d.WriteTime("Initiated", u.Initiated)
	d.WriteTextIfNotEmpty("ChecksumAlgorithm", u.Algo)
	d.WriteTextIfNotEmpty("ChecksumType", u.Type)
	d.Close("Upload")
}
