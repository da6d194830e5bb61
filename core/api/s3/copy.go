package s3

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// copySource is a parsed x-amz-copy-source.
type copySource struct {
	bucket  string
	key     object.Key
	version string // as the request has it; empty: the object as it is
}

// parseCopySource parses bucket/key or /bucket/key, escaped as in a query: unlike in a path, + means a space.
// Access points are refused.
func parseCopySource(value string) (copySource, error) {
	bad := func(message string) (copySource, error) {
		return copySource{}, invalidArgument("x-amz-copy-source", printable(value), message)
	}
	path, query, _ := strings.Cut(value, "?")
	version, ok := strings.CutPrefix(query, "versionId=")
	if ok && version == "" {
		return bad("A version id cannot be empty.")
	}
	if !ok && strings.Contains(value, "?") {
		return bad("Escape a question mark of a key as %3F.")
	}
	if strings.HasPrefix(path, "arn:") {
		return bad("Access points are not supported: give bucket/key.")
	}
	if path, ok = unescape(path, true); !ok {
		return bad("It holds a malformed percent escape.")
	}
	name, key, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if name == "" || key == "" {
		return bad("Give bucket/key.")
	}
	if err := bucket.CheckName(name); err != nil {
		return copySource{}, refuseCause("InvalidBucketName", "", err).with("BucketName", printable(name))
	}
	return copySource{bucket: name, key: object.Key(key), version: version}, checkKey(key)
}

// copyFrom finds the source of a copy and checks that the signer may read it. use has its bucket.
func (c *call) copyFrom() (src object.CopySource, use bucket.Use, err error) {
	values := c.fields["X-Amz-Copy-Source"]
	if len(values) != 1 {
		return src, use, invalidArgument("x-amz-copy-source", "", "Send the header once.")
	}
	s, err := parseCopySource(values[0])
	if err != nil {
		return src, use, err
	}
	from := c.bucket
	if s.bucket != from.Name {
		if from, err = c.h.buckets.ByName(c.ctx, s.bucket); errors.Is(err, bucket.ErrNoSuchBucket) {
			return src, use, refuseCause("NoSuchBucket", "The source bucket does not exist.", err).
				with("BucketName", s.bucket)
		} else if err != nil {
			return src, use, err
		}
	}
	version := versionIn(&from, s.version)
	action, judged := actionOn("s3:GetObject", version), c.tags(&from, s.key, version)
	if err := c.judge(&from, action, s.key, c.fields, judged); err != nil {
		return src, use, err
	}
	if err := c.expectOwner(from, "X-Amz-Source-Expected-Bucket-Owner"); err != nil {
		return src, use, err
	}
	if err := c.checkImported(&from, s.key); err != nil {
		return src, use, err
	}
	k := c.conditionsOf("X-Amz-Copy-Source-")
	check := func(info object.Info) error {
		if k.verdictOf(&info) != 0 {
			return refuse("PreconditionFailed", "")
		}
		if id := versionIDOf(&from, info.VersionName); id != "" {
			c.set("X-Amz-Copy-Source-Version-Id", id)
		}
		return c.seen(&from, action, &info, judged)
	}
	use = bucket.Use{Bucket: from, Writes: true, Allowed: func(b *bucket.Bucket) bool {
		return c.judge(b, action, s.key, c.fields, judged.known()) == nil
	}}
	return object.CopySource{Bucket: from.ID, Key: s.key, Version: version, Check: check,
		SSEC: c.sourceSSEC}, use, nil
}

// copying does the work of a copy, as long as its source may be read.
func (c *call) copying(source bucket.Use, work func(context.Context) error) error {
	return c.keepAlive(func() error { return c.h.buckets.Run(c.ctx, source, work) })
}

// copyObject answers CopyObject.
func (c *call) copyObject() error {
	src, use, err := c.copyFrom()
	if err != nil {
		return err
	}
	if err := c.takeLock(); err != nil {
		return err
	}
	replaced, err := c.replacedHeaders()
	if err != nil {
		return err
	}
	algo, err := auth.ParseAlgorithm(c.fields.Get("X-Amz-Checksum-Algorithm"))
	if err != nil {
		return err
	}
	if src.Bucket == c.bucket.ID && src.Key == c.key && src.Version == "" && replaced == nil &&
		algo == auth.NoAlgorithm && c.fields[object.HeaderClass] == nil && !c.encrypts() &&
		!c.replacesTags() {
		return refuse("InvalidRequest", "Copying an object to itself must change something: "+
			"replace its metadata or tags, encrypt it, or name a storage class or a checksum algorithm.")
	}
	headers := c.copiedHeaders(&src, &use.Bucket, replaced)
	c.admitCopy(&src, func(size int64) error { return c.admitObject(*headers, size) })
	src.Sums = wholeSums
	if algo != auth.NoAlgorithm || c.encrypts() {
		c.recomputeAs(algo, &src)
	}
	var info object.Info
	err = c.copying(use, func(ctx context.Context) (err error) {
		info, err = c.h.objects.Copy(ctx, &c.bucket, c.key, src, headers, c.write)
		if errors.Is(err, auth.ErrUnknownAlgorithm) { // the content must be read
			c.recomputeAs(algo, &src)
			info, err = c.h.objects.Copy(ctx, &c.bucket, c.key, src, headers, c.write)
		}
		return err
	})
	if err != nil {
		return sourceFailure(err, src.Key)
	}
	c.expiration(&info)
	c.tellVersion(info.VersionName)
	return c.document(func(d *doc) {
		d.begin("CopyObjectResult")
		d.time("LastModified", info.Modified())
		d.etag(info.ETag)
		d.checksumElements(info.Checksums)
		d.close("CopyObjectResult")
	})
}

// wholeSums returns the checksums of a copy. They are the source's if those cover its whole content. Else S3
// computes one over the content.
//
// Errors: auth.ErrUnknownAlgorithm if the content must be read for that.
func wholeSums(source object.Info, parts []object.PartInfo) ([]object.Checksum, error) {
	sums := slices.Clone(source.Checksums)
	for i, sum := range sums {
		if sum.Type == fullObject {
			continue
		}
		algo, err := auth.ParseAlgorithm(sum.Algo)
		if err != nil {
			return nil, err
		}
		if sums[i].Value, err = combineSums(algo, auth.FullObject, parts); err != nil {
			return nil, err
		}
		sums[i].Type = fullObject
	}
	return sums, nil
}

// encrypts reports whether the content of a copy must be decrypted or encrypted.
func (c *call) encrypts() bool { return c.ssec != nil || c.sourceSSEC != nil }

// recompute returns the copied content of r with new checksums, encrypted if the request has a key.
func (c *call) recompute(r io.Reader, algo auth.Algorithm, typ string) object.Body {
	spec := auth.BodySpec{Length: -1, Checksum: auth.Checksum{Algorithm: cmp.Or(algo, defaultSum)},
		SkipMD5: c.ssec != nil}
	return &content{env: c.h.env, body: auth.NewBody(r, auth.Payload{}, spec), size: -1, typ: typ,
		ssec: c.ssec, copied: true}
}

// recomputeAs copies an object through this node. Without an algorithm it uses that of the source's checksum.
func (c *call) recomputeAs(algo auth.Algorithm, src *object.CopySource) {
	check := src.Check
	src.Check = func(info object.Info) error {
		if algo == auth.NoAlgorithm && len(info.Checksums) > 0 {
			algo, _ = auth.ParseAlgorithm(info.Checksums[0].Algo)
		}
		return check(info)
	}
	src.Body = func(r io.Reader) object.Body { return c.recompute(r, algo, fullObject) }
}

// replacedHeaders returns the headers that replace those of the source, nil to keep them.
func (c *call) replacedHeaders() (*[]object.Header, error) {
	if value := c.fields.Get("X-Amz-Tagging-Directive"); value != "" && value != "COPY" && !c.replacesTags() {
		return nil, invalidArgument("x-amz-tagging-directive", printable(value), "Give COPY or REPLACE.")
	}
	switch value := c.fields.Get("X-Amz-Metadata-Directive"); value {
	case "", "COPY":
		if c.fields.Get(redirectHeader) != "" {
			return nil, invalidArgument("x-amz-website-redirect-location", "",
				"A copy keeps the source's: give a new one with x-amz-metadata-directive: REPLACE.")
		}
		return nil, nil
	case "REPLACE":
		headers, err := c.storedHeaders()
		return &headers, err
	default:
		return nil, invalidArgument("x-amz-metadata-directive", printable(value), "Give COPY or REPLACE.")
	}
}

// copiedHeaders returns a place for the headers of a copy, which is filled when the source is found: the
// replaced ones, or the source's with the request's storage class; and the tags.
func (c *call) copiedHeaders(src *object.CopySource, from *bucket.Bucket,
	replaced *[]object.Header) *[]object.Header {
	headers, check := new([]object.Header), src.Check
	src.Check = func(info object.Info) error {
		if err := check(info); err != nil {
			return err
		}
		if replaced != nil {
			*headers = *replaced
		} else {
			*headers = c.sourceHeaders(&info)
		}
		tags, err := c.copiedTags(from, src.Version, &info)
		*headers = object.WithTagging(*headers, tags)
		return err
	}
	return headers
}

// sourceHeaders returns the source's headers with the request's storage class.
func (c *call) sourceHeaders(info *object.Info) []object.Header {
	headers := slices.DeleteFunc(slices.Clone(info.Headers),
		func(h object.Header) bool { return h.Name == object.HeaderClass })
	if class := c.fields.Get(object.HeaderClass); class != "" && class != object.Standard {
		headers = append(headers, object.Header{Name: object.HeaderClass, Value: class})
	}
	return headers
}

// sourceFailure changes an error about a missing or too large object to one about the source.
func sourceFailure(err error, key object.Key) error {
	switch f := classify(err, true); f.name {
	case "NoSuchKey":
		return refuseCause(f.name, "The source of the copy does not exist.", err).with("Key", string(key))
	case "EntityTooLarge":
		return refuseCause("InvalidRequest", "The source of the copy is larger than 5 GiB: copy it in parts.",
			err)
	}
	return err
}

// uploadPartCopy answers UploadPartCopy.
func (c *call) uploadPartCopy() error {
	id, n, err := c.uploadAndPart()
	if err != nil {
		return err
	}
	src, use, err := c.copyFrom()
	if err != nil {
		return err
	}
	if err := c.copyRange(&src); err != nil {
		return err
	}
	c.admitCopy(&src, c.admitPart)
	// The parts of an upload carry its checksum, so its algorithm must be known before the source is read.
	_, _, up, err := c.h.objects.ListParts(c.ctx, c.bucket.ID, c.key, id, object.PartMax, 1)
	if err != nil {
		return err
	}
	algo, err := auth.ParseAlgorithm(up.Algo)
	if err != nil {
		return err
	}
	src.Body = func(r io.Reader) object.Body { return c.recompute(r, algo, "") }
	var part object.PartInfo
	err = c.copying(use, func(ctx context.Context) (err error) {
		part, err = c.h.objects.CopyPart(ctx, c.bucket.ID, c.key, id, n, src)
		return err
	})
	if err != nil {
		return sourceFailure(err, src.Key)
	}
	return c.document(func(d *doc) {
		d.begin("CopyPartResult")
		d.time("LastModified", part.Modified)
		d.etag(part.ETag)
		d.partChecksums(part.Checksums)
		d.close("CopyPartResult")
	})
}

// copyRange takes the range of a part copy, which must lie within the source.
func (c *call) copyRange(src *object.CopySource) error {
	value := c.fields.Get("X-Amz-Copy-Source-Range")
	if value == "" {
		return nil
	}
	s := parseRange(value)
	if !s.ranged || s.first < 0 || s.last < 0 || s.last == maxOffset {
		return invalidArgument("x-amz-copy-source-range", printable(value), "Give bytes=first-last.")
	}
	src.Start, src.End = s.first, s.last+1
	if src.End-src.Start > object.PutMax {
		return refuse("EntityTooLarge", "").with("MaxSizeAllowed", itoa(object.PutMax))
	}
	check, end := src.Check, src.End
	src.Check = func(info object.Info) error {
		if err := check(info); err != nil {
			return err
		}
		if end > info.Size {
			return refuse("InvalidRange", "The range ends behind the source.").
				with("ActualObjectSize", itoa(info.Size))
		}
		return nil
	}
	return nil
}
