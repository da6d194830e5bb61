package s3

import (
	"slices"
	"strings"

	"granary/core/store/object"
)

// objectAttributeNames lists the attributes that GetObjectAttributes can return.
var objectAttributeNames = []string{"ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"}

// requestedAttributes parses the x-amz-object-attributes header.
func (c *request) requestedAttributes() ([]string, error) {
	var wanted []string
	for _, value := range c.headers["X-Amz-Object-Attributes"] {
		for name := range strings.SplitSeq(value, ",") {
			wanted = append(wanted, strings.TrimSpace(name))
		}
	}
	unknown := func(name string) bool { return !slices.Contains(objectAttributeNames, name) }
	if len(wanted) == 0 || slices.ContainsFunc(wanted, unknown) {
		return nil, invalidArgument("x-amz-object-attributes", sanitizeForMessage(strings.Join(wanted, ",")),
			"Specify one or more of "+strings.Join(objectAttributeNames, ", ")+".")
	}
	return wanted, nil
}

// getObjectAttributes handles the S3 GetObjectAttributes operation.
func (c *request) getObjectAttributes() error {
	wanted, err := c.requestedAttributes()
	if err != nil {
		return err
	}
	maxParts, err := parseNumber("x-amz-max-parts", c.headers.Get("X-Amz-Max-Parts"), object.PageMax, maxOffset)
	if err != nil {
		return err
	}
	after, err := parseNumber("x-amz-part-number-marker", c.headers.Get("X-Amz-Part-Number-Marker"), 0, object.PartMax)
	if err != nil {
		return err
	}
	// An ETag or a checksum confirms a guess of the content, so S3 also requires the permission to read it.
	read, readTags := actionForVersion("s3:GetObject", c.version), c.lazyTagsOf(&c.bucket, c.key, c.version)
	if err := c.evaluatePolicy(&c.bucket, read, c.key, c.headers, readTags); err != nil {
		return err
	}
	o, err := c.objects.Get(c.ctx, c.bucket.ID, c.key, c.metadataOnlyOptions())
	if err != nil {
		return err
	}
	defer o.Close()
	info := o.Info()
	if err := c.reauthorizeIfTagsChanged(&c.bucket, actionForVersion(c.op.action, c.version), &info,
		c.policyTags); err != nil {
		return err
	}
	if err := c.reauthorizeIfTagsChanged(&c.bucket, read, &info, readTags); err != nil {
		return err
	}
	if err := c.checkConditions(&info); err != nil {
		return err
	}
	c.setHeader("Last-Modified", formatHTTPTime(info.Modified()))
	c.setVersionHeader(info.VersionName)
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("GetObjectAttributesResponse")
		for _, name := range objectAttributeNames {
			if !slices.Contains(wanted, name) {
				continue
			}
			switch name {
			case "ETag":
				d.writeText("ETag", info.ETag)
			case "Checksum":
				d.writeObjectChecksum(info.Checksums)
			case "ObjectParts":
				if info.Parts > 0 {
					d.writeObjectParts(o.Parts(), after, min(maxParts, object.PageMax))
				}
			case "StorageClass":
				d.writeText("StorageClass", object.StorageClassOf(info.Headers))
			case "ObjectSize":
				d.writeInt("ObjectSize", info.Size)
			}
		}
		d.close("GetObjectAttributesResponse")
	})
}

// writeObjectChecksum appends the Checksum element of GetObjectAttributes. As in S3, composite checksums omit
// the part count here.
func (d *xmlWriter) writeObjectChecksum(sums []object.Checksum) {
	if len(sums) == 0 {
		return
	}
	plain := slices.Clone(sums)
	for i := range plain {
		plain[i].Value, _, _ = strings.Cut(plain[i].Value, "-")
	}
	d.open("Checksum")
	d.writeChecksums(plain)
	d.close("Checksum")
}

// writeObjectParts appends the ObjectParts element with up to maxParts parts numbered above after. S3 itself
// lists parts only for objects with a composite checksum.
func (d *xmlWriter) writeObjectParts(parts []object.PartInfo, after, maxParts int64) {
	d.open("ObjectParts")
	d.writeInt("PartsCount", int64(len(parts)))
	d.writeInt("PartNumberMarker", after)
	d.writeInt("MaxParts", maxParts)
	for len(parts) > 0 && int64(parts[0].Number) <= after {
		parts = parts[1:]
	}
	page := parts[:min(int64(len(parts)), maxParts)]
	d.writeBool("IsTruncated", maxParts > 0 && len(page) < len(parts))
	d.writeNextPartNumberMarker(page)
	for _, p := range page {
		d.open("Part")
		d.writeInt("PartNumber", int64(p.Number))
		d.writeInt("Size", p.Size)
		d.writePartChecksums(p.Checksums)
		d.close("Part")
	}
	d.close("ObjectParts")
}
