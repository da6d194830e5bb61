package s3

import (
	"slices"
	"strings"

	"granary/core/store/object"
)

// attributes are what a GetObjectAttributes may ask for.
var attributes = []string{"ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"}

// wantedAttributes reads the requested attributes from the headers.
func (c *call) wantedAttributes() ([]string, error) {
	var wanted []string
	for _, value := range c.fields["X-Amz-Object-Attributes"] {
		for name := range strings.SplitSeq(value, ",") {
			wanted = append(wanted, strings.TrimSpace(name))
		}
	}
	unknown := func(name string) bool { return !slices.Contains(attributes, name) }
	if len(wanted) == 0 || slices.ContainsFunc(wanted, unknown) {
		return nil, invalidArgument("x-amz-object-attributes", printable(strings.Join(wanted, ",")),
			"Give one or several of "+strings.Join(attributes, ", ")+".")
	}
	return wanted, nil
}

// objectAttributes answers GetObjectAttributes.
func (c *call) objectAttributes() error {
	wanted, err := c.wantedAttributes()
	if err != nil {
		return err
	}
	most, err := parseNumber("x-amz-max-parts", c.fields.Get("X-Amz-Max-Parts"), object.PageMax, maxOffset)
	if err != nil {
		return err
	}
	after, err := parseNumber("x-amz-part-number-marker", c.fields.Get("X-Amz-Part-Number-Marker"), 0,
		object.PartMax)
	if err != nil {
		return err
	}
	o, err := c.h.objects.Get(c.ctx, c.bucket.ID, c.key, c.unread())
	if err != nil {
		return err
	}
	defer o.Close()
	info := o.Info()
	if err := c.seen(&c.bucket, actionOn(c.op.action, c.version), &info, c.judged); err != nil {
		return err
	}
	if err := c.checkConditions(&info); err != nil {
		return err
	}
	c.set("Last-Modified", httpTime(info.Modified()))
	c.tellVersion(info.VersionName)
	return c.document(func(d *doc) {
		d.begin("GetObjectAttributesResponse")
		for _, name := range attributes {
			if !slices.Contains(wanted, name) {
				continue
			}
			switch name {
			case "ETag":
				d.text("ETag", info.ETag)
			case "Checksum":
				d.wholeChecksum(info.Checksums)
			case "ObjectParts":
				if info.Parts > 0 {
					d.objectParts(o.Parts(), after, min(most, object.PageMax))
				}
			case "StorageClass":
				d.text("StorageClass", object.ClassOf(info.Headers))
			case "ObjectSize":
				d.int("ObjectSize", info.Size)
			}
		}
		d.close("GetObjectAttributesResponse")
	})
}

// wholeChecksum adds the checksums of an object, composite ones without the number of parts, as S3 has it
// here.
func (d *doc) wholeChecksum(sums []object.Checksum) {
	if len(sums) == 0 {
		return
	}
	plain := slices.Clone(sums)
	for i := range plain {
		plain[i].Value, _, _ = strings.Cut(plain[i].Value, "-")
	}
	d.open("Checksum")
	d.checksumElements(plain)
	d.close("Checksum")
}

// objectParts adds up to most parts with numbers above after. S3 lists only those of objects with a composite
// checksum.
func (d *doc) objectParts(parts []object.PartInfo, after, most int64) {
	d.open("ObjectParts")
	d.int("PartsCount", int64(len(parts)))
	d.int("PartNumberMarker", after)
	d.int("MaxParts", most)
	for len(parts) > 0 && int64(parts[0].Number) <= after {
		parts = parts[1:]
	}
	page := parts[:min(int64(len(parts)), most)]
	d.bool("IsTruncated", most > 0 && len(page) < len(parts))
	if len(page) > 0 {
		d.int("NextPartNumberMarker", int64(page[len(page)-1].Number))
	}
	for _, p := range page {
		d.open("Part")
		d.int("PartNumber", int64(p.Number))
		d.int("Size", p.Size)
		d.partChecksums(p.Checksums)
		d.close("Part")
	}
	d.close("ObjectParts")
}
