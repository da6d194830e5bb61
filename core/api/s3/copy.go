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
	"granary/core/store/identity"
	"granary/core/store/object"
)

// copySource is a parsed x-amz-copy-source header.
type copySource struct {
	bucket  string
	key     object.Key
	version string // version ID as sent; empty for the current version
}

// parseCopySource parses bucket/key or /bucket/key. The value is escaped like a query, so unlike in a path, +
// means a space. Access point ARNs are rejected.
func parseCopySource(value string) (copySource, error) {
	bad := func(message string) (copySource, error) {
		return copySource{}, invalidArgument("x-amz-copy-source", sanitizeForMessage(value), message)
	}
	path, query, _ := strings.Cut(value, "?")
	version, ok := strings.CutPrefix(query, "versionId=")
	if ok && version == "" {
		return bad("The version ID must not be empty.")
	}
	if !ok && strings.Contains(value, "?") {
		return bad("A question mark in a key must be escaped as %3F.")
	}
	if strings.HasPrefix(path, "arn:") {
		return bad("Access points are not supported: specify bucket/key.")
	}
	if path, ok = percentDecode(path, true); !ok {
		return bad("The copy source contains a malformed percent escape.")
	}
	name, key, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if name == "" || key == "" {
		return bad("The copy source must have the form bucket/key.")
	}
	if err := bucket.CheckName(name); err != nil {
		return copySource{}, wrapError("InvalidBucketName", "", err).addDetail("BucketName", sanitizeForMessage(name))
	}
	return copySource{bucket: name, key: object.Key(key), version: version}, checkObjectKey(key)
}

// resolveCopySource looks up the source of a copy and checks that the access key may read it. use describes
// the access to the source bucket, for runCopy.
func (c *request) resolveCopySource() (src object.CopySource, use bucket.RequestAuthorization, err error) {
	values := c.headers["X-Amz-Copy-Source"]
	if len(values) != 1 {
		return src, use, invalidArgument("x-amz-copy-source", "", "The header must not be repeated.")
	}
	s, err := parseCopySource(values[0])
	if err != nil {
		return src, use, err
	}
	from := c.bucket
	if s.bucket != from.Name {
		if from, err = c.authorizer.ByName(c.ctx, s.bucket); errors.Is(err, bucket.ErrNoSuchBucket) {
			return src, use, wrapError("NoSuchBucket", "The source bucket does not exist.", err).
				addDetail("BucketName", s.bucket)
		} else if err != nil {
			return src, use, err
		}
	}
	version := normalizeVersion(&from, s.version)
	action, tags := actionForVersion("s3:GetObject", version), c.lazyTagsOf(&from, s.key, version)
	if err := c.evaluatePolicy(&from, action, s.key, c.headers, tags); err != nil {
		return src, use, err
	}
	if err := c.checkExpectedOwner(from, "X-Amz-Source-Expected-Bucket-Owner"); err != nil {
		return src, use, err
	}
	if err := c.checkImported(&from, s.key); err != nil {
		return src, use, err
	}
	k, err := c.parseCopyPreconditions()
	if err != nil {
		return src, use, err
	}
	check := func(info object.Info) error {
		if failed := k.failedHeader(&info, c.h.env.Wall()); failed != "" {
			return newError("PreconditionFailed", "").addDetail("Condition", "x-amz-copy-source-"+failed)
		}
		// As in S3, CopyObject does not name a null version as its source.
		id := versionIDOf(&from, info.VersionName)
		if id != "" && (id != object.NullVersion || c.opID == opUploadPartCopy) {
			c.setHeader("X-Amz-Copy-Source-Version-Id", id)
		}
		return c.reauthorizeIfTagsChanged(&from, action, &info, tags)
	}
	use = bucket.RequestAuthorization{Caller: c.caller, Bucket: from, Writes: true}
	use.Allowed = func(who *identity.Caller, b *bucket.Bucket) bool {
		return c.authorizeCaller(who, b, action, s.key, c.headers, tags.snapshot()) == nil
	}
	return object.CopySource{Bucket: from.ID, Key: s.key, Version: version, Check: check,
		SSEC: c.sourceSSEC}, use, nil
}

// runCopy runs a server-side copy while sending keep-alive whitespace to the client, and cancels it if access
// to the copy source is revoked.
func (c *request) runCopy(source bucket.RequestAuthorization, work func(context.Context) error) error {
	return c.runWithKeepAlive(func() error { return c.authorizer.RunRevocable(c.ctx, source, work) })
}

// copyObject handles the S3 CopyObject operation.
func (c *request) copyObject() error {
	src, use, err := c.resolveCopySource()
	if err != nil {
		return err
	}
	if err := c.applyLockHeaders(); err != nil {
		return err
	}
	if c.requestsMove() {
		return c.moveObject(src, use)
	}
	replaced, err := c.replacedHeaders()
	if err != nil {
		return err
	}
	algo, err := auth.ParseAlgorithm(c.headers.Get("X-Amz-Checksum-Algorithm"))
	if err != nil {
		return err
	}
	if src.Bucket == c.bucket.ID && src.Key == c.key && src.Version == "" && replaced == nil &&
		algo == auth.NoAlgorithm && c.headers[object.HeaderClass] == nil && !c.usesSSEC() &&
		!c.replacesTags() && c.headers[redirectHeader] == nil && c.headers[sseHeader] == nil {
		return newError("InvalidRequest", "Copying an object to itself must change something: replace its "+
			"metadata or tags, encrypt it, or specify a storage class, a redirect location or a checksum algorithm.")
	}
	headers := c.copiedHeaders(&src, &use.Bucket, replaced)
	c.reserveQuotaWhenSourceFound(&src, func(size int64) error { return c.reserveObjectQuota(*headers, size) })
	src.Sums = copiedChecksums
	if algo != auth.NoAlgorithm || c.usesSSEC() {
		c.forceStreamingCopy(algo, &src)
	}
	var info object.Info
	err = c.runCopy(use, func(ctx context.Context) (err error) {
		info, err = c.objects.Copy(ctx, &c.bucket, c.key, src, headers, c.write)
		if errors.Is(err, auth.ErrUnknownAlgorithm) { // the checksum can be computed only by reading the data
			c.forceStreamingCopy(algo, &src)
			info, err = c.objects.Copy(ctx, &c.bucket, c.key, src, headers, c.write)
		}
		return err
	})
	if err != nil {
		return copySourceError(err, &src)
	}
	return c.sendCopyResult(&info)
}

// sendCopyResult sends the response to a successful CopyObject request.
func (c *request) sendCopyResult(info *object.Info) error {
	c.setExpirationHeader(info)
	c.setVersionHeader(info.VersionName)
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("CopyObjectResult")
		d.writeTime("LastModified", info.Modified())
		d.writeETag(info.ETag)
		d.writeChecksums(info.Checksums)
		d.close("CopyObjectResult")
	})
}

// copiedChecksums returns the checksums of a copy. Full-object checksums of the source are kept. As in S3, a
// composite checksum is replaced by a checksum of the whole content.
//
// Errors: auth.ErrUnknownAlgorithm if that requires reading the content.
func copiedChecksums(source object.Info, parts []object.PartInfo) ([]object.Checksum, error) {
	sums := slices.Clone(source.Checksums)
	for i, sum := range sums {
		if sum.Type == fullObject {
			continue
		}
		algo, err := auth.ParseAlgorithm(sum.Algo)
		if err != nil {
			return nil, err
		}
		if sums[i].Value, err = combineChecksums(algo, auth.FullObject, parts); err != nil {
			return nil, err
		}
		sums[i].Type = fullObject
	}
	return sums, nil
}

// usesSSEC reports whether the source or destination of a copy uses SSE-C, so that the data must be decrypted
// or encrypted.
func (c *request) usesSSEC() bool { return c.ssec != nil || c.sourceSSEC != nil }

// newChecksummingBody returns a body that reads copied data from r and computes new checksums. It carries the
// request's SSE-C key, if any.
func (c *request) newChecksummingBody(r io.Reader, algo auth.Algorithm, typ string) object.Body {
	spec := auth.BodySpec{Length: -1, Checksum: auth.Checksum{Algorithm: cmp.Or(algo, defaultChecksum)},
		SkipMD5: c.ssec != nil}
	return &verifyingReader{env: c.h.env, body: auth.NewBodyVerifier(r, auth.Payload{}, spec), size: -1, typ: typ,
		ssec: c.ssec, fromCopy: true}
}

// forceStreamingCopy makes a copy stream its data through this node to recompute checksums. If algo is not set,
// the source's checksum algorithm is used.
func (c *request) forceStreamingCopy(algo auth.Algorithm, src *object.CopySource) {
	check := src.Check
	src.Check = func(info object.Info) error {
		if algo == auth.NoAlgorithm && len(info.Checksums) > 0 {
			algo, _ = auth.ParseAlgorithm(info.Checksums[0].Algo)
		}
		return check(info)
	}
	src.Body = func(r io.Reader) object.Body { return c.newChecksummingBody(r, algo, fullObject) }
}

// replacedHeaders returns the headers that replace the source's headers in a copy, or nil to keep them.
func (c *request) replacedHeaders() (*[]object.Header, error) {
	if value := c.headers.Get("X-Amz-Tagging-Directive"); value != "" && value != "COPY" && !c.replacesTags() {
		return nil, invalidArgument("x-amz-tagging-directive", sanitizeForMessage(value),
			"The value must be COPY or REPLACE.")
	}
	switch value := c.headers.Get("X-Amz-Metadata-Directive"); value {
	case "", "COPY":
		return nil, checkRedirectLocation(strings.Join(c.headers[redirectHeader], ","))
	case "REPLACE":
		headers, err := c.storedHeaders()
		return &headers, err
	default:
		return nil, invalidArgument("x-amz-metadata-directive", sanitizeForMessage(value),
			"The value must be COPY or REPLACE.")
	}
}

// copiedHeaders returns a pointer to the headers of a copy, which is filled in once the source is found. They
// are the replacement headers, or the source's headers with the request's storage class, plus the tags and
// the ACL.
func (c *request) copiedHeaders(src *object.CopySource, from *bucket.Bucket,
	replaced *[]object.Header) *[]object.Header {
	headers, check := new([]object.Header), src.Check
	src.Check = func(info object.Info) error {
		if err := check(info); err != nil {
			return err
		}
		if replaced != nil {
			*headers = *replaced
		} else {
			*headers = c.copySourceHeaders(&info)
		}
		tags, err := c.copiedTags(from, src.Version, &info)
		if err == nil {
			*headers, err = c.withRequestedACL(object.WithTagging(*headers, tags))
		}
		return err
	}
	return headers
}

// copySourceHeaders returns the source's headers with the request's storage class and redirect location. As in
// S3, a copy never inherits these two.
func (c *request) copySourceHeaders(info *object.Info) []object.Header {
	headers := slices.DeleteFunc(slices.Clone(info.Headers),
		func(h object.Header) bool { return h.Name == object.HeaderClass || h.Name == redirectHeader })
	if class := c.headers.Get(object.HeaderClass); class != "" && class != object.ClassStandard {
		headers = append(headers, object.Header{Name: object.HeaderClass, Value: class})
	}
	if location := strings.Join(c.headers[redirectHeader], ","); location != "" {
		headers = append(headers, object.Header{Name: redirectHeader, Value: location})
	}
	return c.withDefaultClass(headers)
}

// copySourceError rewrites the errors that concern the source of a copy so that they refer to it.
func copySourceError(err error, src *object.CopySource) error {
	switch f := toAPIError(err, true); f.name {
	case "NoSuchKey":
		return wrapError(f.name, "The copy source does not exist.", err).addDetail("Key", string(src.Key))
	case "NoSuchVersion":
		return wrapError(f.name, "", err).addDetail("Key", string(src.Key)).
			addDetail("VersionId", sanitizeForMessage(src.Version))
	case "MethodNotAllowed":
		return wrapError("InvalidRequest", "The version ID of the copy source refers to a delete marker.", err)
	case "EntityTooLarge":
		return wrapError("InvalidRequest", "The copy source is larger than 5 GiB: use a multipart copy.", err)
	}
	return err
}

// uploadPartCopy handles the S3 UploadPartCopy operation.
func (c *request) uploadPartCopy() error {
	id, n, err := c.parseUploadIDAndPartNumber()
	if err != nil {
		return err
	}
	src, use, err := c.resolveCopySource()
	if err != nil {
		return err
	}
	if err := c.applyCopyRange(&src); err != nil {
		return err
	}
	c.reserveQuotaWhenSourceFound(&src, c.reservePartQuota)
	// Each part stores a checksum in the upload's algorithm, so the algorithm must be known before the source
	// is read.
	_, _, up, err := c.objects.ListParts(c.ctx, c.bucket.ID, c.key, id, object.PartMax, 1)
	if err != nil {
		return err
	}
	algo, err := auth.ParseAlgorithm(up.Algo)
	if err != nil {
		return err
	}
	src.Body = func(r io.Reader) object.Body { return c.newChecksummingBody(r, algo, "") }
	var part object.PartInfo
	err = c.runCopy(use, func(ctx context.Context) (err error) {
		part, err = c.objects.CopyPart(ctx, c.bucket.ID, c.key, id, n, src,
			object.PartOptions{Deduplicate: c.mayDeduplicate()})
		return err
	})
	if err != nil {
		return copySourceError(err, &src)
	}
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("CopyPartResult")
		d.writeTime("LastModified", part.Modified)
		d.writeETag(part.ETag)
		d.writePartChecksums(checksumsOf(part.Checksums, up.Algo))
		d.close("CopyPartResult")
	})
}

// applyCopyRange applies the x-amz-copy-source-range header to src. The range must lie within the source
// object.
func (c *request) applyCopyRange(src *object.CopySource) error {
	value := c.headers.Get("X-Amz-Copy-Source-Range")
	if value == "" {
		return nil
	}
	s := parseRange(value)
	if !s.ranged || s.first < 0 || s.last < 0 || s.last == maxOffset {
		return invalidArgument("x-amz-copy-source-range", sanitizeForMessage(value),
			"The value must have the form bytes=first-last.")
	}
	src.Start, src.End = s.first, s.last+1
	if src.End-src.Start > object.PutMax {
		return newError("EntityTooLarge", "").addDetail("MaxSizeAllowed", itoa(object.PutMax))
	}
	check := src.Check
	src.Check = func(info object.Info) error {
		if err := check(info); err != nil {
			return err
		}
		size := " the end of the source object, which has " + itoa(info.Size) + " bytes."
		switch {
		case s.first >= info.Size:
			return newError("InvalidRequest", "The range begins after"+size)
		case s.last >= info.Size:
			return invalidArgument("x-amz-copy-source-range", sanitizeForMessage(value),
				"The range extends beyond"+size)
		}
		return nil
	}
	return nil
}
