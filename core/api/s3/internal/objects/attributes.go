package objects

import (
	"slices"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/store/object"
)

// objectAttributeNames lists the attributes that GetObjectAttributes can return.
var objectAttributeNames = []string{"ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"}

// requestedAttributes parses the x-amz-object-attributes header.
func requestedAttributes(r *request.Request) ([]string, error) {
	var wanted []string
	for _, value := range r.Headers["X-Amz-Object-Attributes"] {
		for name := range strings.SplitSeq(value, ",") {
			wanted = append(wanted, strings.TrimSpace(name))
		}
	}
	unknown := func(name string) bool { return !slices.Contains(objectAttributeNames, name) }
	if len(wanted) == 0 || slices.ContainsFunc(wanted, unknown) {
		return nil, s3err.InvalidArgument("x-amz-object-attributes", s3err.Sanitize(strings.Join(wanted, ",")),
			"Specify one or more of "+strings.Join(objectAttributeNames, ", ")+".")
	}
	return wanted, nil
}

// getObjectAttributes handles the S3 GetObjectAttributes operation.
func getObjectAttributes(w *response.Writer, r *request.Request, a *access.Authorization) error {
	wanted, err := requestedAttributes(r)
	if err != nil {
		return err
	}
	maxParts, err := request.ParseNumber("x-amz-max-parts", r.Headers.Get("X-Amz-Max-Parts"), object.PageMax,
		request.MaxOffset)
	if err != nil {
		return err
	}
	after, err := request.ParseNumber("x-amz-part-number-marker", r.Headers.Get("X-Amz-Part-Number-Marker"), 0,
		object.PartMax)
	if err != nil {
		return err
	}

	// An ETag or a checksum confirms a guess of the content, so S3 also requires the permission to read it.
	read, readTags := access.ActionForVersion("s3:GetObject", r.Version), a.LazyTags(&a.Bucket, r.Key, r.Version)
	if err := a.Evaluate(&a.Bucket, read, r.Key, r.Headers, readTags); err != nil {
		return err
	}

	// The object may have been replaced since the two decisions, so both are checked against the one that is
	// read.
	o, err := a.Objects.Get(r.Context, a.Bucket.ID, r.Key, metadataOnlyOptions(r))
	if err != nil {
		return err
	}
	defer o.Close()
	info := o.Info()
	if err := a.RecheckIfTagsChanged(&a.Bucket, access.ActionForVersion(r.Op.Action, r.Version), &info,
		a.Tags); err != nil {
		return err
	}
	if err := a.RecheckIfTagsChanged(&a.Bucket, read, &info, readTags); err != nil {
		return err
	}
	if err := checkConditions(w, r, a, &info); err != nil {
		return err
	}

	w.SetHeader("Last-Modified", response.FormatTime(info.Modified()))
	w.SetVersionHeader(&a.Bucket, info.VersionName)
	return w.SendXMLResult("GetObjectAttributesResponse", func(d *s3xml.Writer) {
		for _, name := range objectAttributeNames {
			if !slices.Contains(wanted, name) {
				continue
			}
			switch name {
			case "ETag":
				d.WriteText("ETag", info.ETag)
			case "Checksum":
				writeObjectChecksum(d, info.Checksums)
			case "ObjectParts":
				if info.Parts > 0 {
					writeObjectParts(d, o.Parts(), after, min(maxParts, object.PageMax))
				}
			case "StorageClass":
				d.WriteText("StorageClass", object.StorageClassOf(info.Headers))
			case "ObjectSize":
				d.WriteInt("ObjectSize", info.Size)
			}
		}
	})
}

// writeObjectChecksum appends the Checksum element of GetObjectAttributes. As in S3, composite checksums omit
// the part count here.
func writeObjectChecksum(d *s3xml.Writer, sums []object.Checksum) {
	if len(sums) == 0 {
		return
	}
	plain := slices.Clone(sums)
	for i := range plain {
		plain[i].Value, _, _ = strings.Cut(plain[i].Value, "-")
	}
	d.Open("Checksum")
	d.WriteChecksums(plain)
	d.Close("Checksum")
}

// writeObjectParts appends the ObjectParts element with up to maxParts parts numbered above after. It counts the
// parts from 1, as the partNumber of a read does. S3 itself lists parts only for objects with a composite checksum,
// whose numbers have no gaps.
func writeObjectParts(d *s3xml.Writer, parts []object.PartInfo, after, maxParts int64) {
	d.Open("ObjectParts")
	d.WriteInt("PartsCount", int64(len(parts)))
	d.WriteInt("PartNumberMarker", after)
	d.WriteInt("MaxParts", maxParts)
	parts = parts[min(int64(len(parts)), after):]

	page := slices.Clone(parts[:min(int64(len(parts)), maxParts)])
	for i := range page {
		page[i].Number = int(after) + i + 1
	}
	d.WriteBool("IsTruncated", maxParts > 0 && len(page) < len(parts))
	d.WriteNextPartNumberMarker(page)
	for _, p := range page {
		d.Open("Part")
		d.WriteInt("PartNumber", int64(p.Number))
		d.WriteInt("Size", p.Size)
		d.WritePartChecksums(p.Checksums)
		d.Close("Part")
	}
	d.Close("ObjectParts")
}
