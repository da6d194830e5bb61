package s3

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"strings"

	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// completeUpload handles the S3 CompleteMultipartUpload operation.
func (c *request) completeUpload() error {
	id, err := c.uploadID()
	if err != nil {
		return err
	}
	whole, err := c.parseObjectChecksum()
	if err != nil {
		return err
	}
	whole.hasSSECKey = c.ssec != nil
	o := object.CompleteOptions{Size: -1, SSEC: c.ssec, Condition: c.write.Condition}
	o.Combine = func(up object.UploadInfo, parts []object.PartInfo) (object.BodyDigests, error) {
		if up.Lock.Mode != bucket.NoRetention { // the maximum may have been lowered since the upload began
			if err := c.h.buckets.CheckRetention(&c.bucket, up.Lock.RetainUntil()); err != nil {
				return object.BodyDigests{}, err
			}
		}
		return whole.combineParts(up, parts)
	}
	if value := c.headers.Get("X-Amz-Mp-Object-Size"); value != "" {
		size, ok := parseNonNegativeInt(value)
		if !ok || size > object.ObjectMax {
			return invalidArgument("x-amz-mp-object-size", sanitizeForMessage(value),
				"The value must be the object's size in bytes.")
		}
		o.Size = size
	}
	b, err := c.readBufferedBody(completeUploadBodyMax, digestsOfObject)
	if err != nil {
		return err
	}
	if o.Parts, err = parseCompleteUpload(b); err != nil {
		return err
	}
	if err := c.reserveQuota(c.key, 1, 0); err != nil { // the parts are already charged to the quota
		return err
	}
	var info object.Info
	err = c.runWithKeepAlive(func() (err error) {
		info, err = c.objects.CompleteUpload(c.ctx, &c.bucket, c.key, id, o)
		return err
	})
	if err != nil {
		return err
	}
	c.setExpirationHeader(&info)
	c.setVersionHeader(info.VersionName)
	return c.sendXMLResult(func(d *xmlWriter) {
		d.openRoot("CompleteMultipartUploadResult")
		d.writeText("Location", c.objectURL())
		d.writeText("Bucket", c.bucket.Name)
		d.writeText("Key", string(c.key))
		d.writeETag(info.ETag)
		d.writeChecksums(info.Checksums)
		d.close("CompleteMultipartUploadResult")
	})
}

// objectURL returns the URL of the object as the client addressed it.
func (c *request) objectURL() string {
	scheme := "http://"
	if c.http.TLS != nil {
		scheme = "https://"
	}
	return scheme + c.http.Host + c.path
}

// errPartETag is returned if the ETag of a part is not an MD5 digest.
var errPartETag = errors.New("the ETag of a part is not an MD5")

// expectedChecksum is the checksum of the whole object that a client sends with CompleteMultipartUpload.
type expectedChecksum struct {
	algo       auth.Algorithm    // NoAlgorithm if the client sent no checksum
	value      string            // base64; the "-N" suffix of a composite checksum is optional
	typ        auth.ChecksumType // UnsetType if the client sent no type
	hasSSECKey bool              // the request includes the SSE-C key
}

// parseObjectChecksum parses the checksum headers of a CompleteMultipartUpload request.
func (c *request) parseObjectChecksum() (w expectedChecksum, err error) {
	for a := range auth.Algorithms {
		values := c.headers[a.HeaderName()]
		if len(values) == 0 {
			continue
		}
		if w.algo != auth.NoAlgorithm || len(values) > 1 {
			return w, newError("InvalidRequest", "The request must not contain more than one checksum.")
		}
		w.value, w.algo = values[0], a
		plain, _, _ := strings.Cut(w.value, "-")
		if _, err := auth.ParseChecksum(a, plain); err != nil {
			return w, err
		}
	}
	switch typ := c.headers.Get("X-Amz-Checksum-Type"); typ {
	case "":
	case auth.FullObject.String():
		w.typ = auth.FullObject
	case auth.Composite.String():
		w.typ = auth.Composite
	default:
		return w, invalidArgument("x-amz-checksum-type", sanitizeForMessage(typ),
			"The value must be FULL_OBJECT or COMPOSITE.")
	}
	return w, nil
}

// combineParts computes the ETag and checksum of a multipart object from its parts, and verifies the checksum
// against the client's value.
//
// Source: "Checking object integrity" in the S3 user guide. The ETag is the MD5 of the parts' MD5s, followed
// by the part count.
func (w *expectedChecksum) combineParts(up object.UploadInfo, parts []object.PartInfo) (object.BodyDigests, error) {
	etag, err := combineETags(parts)
	if err != nil {
		return object.BodyDigests{}, err
	}
	if up.Encrypted && !w.hasSSECKey {
		if w.value != "" {
			err = newError("InvalidRequest", "The checksum of an SSE-C upload cannot be verified without the "+
				"customer-provided key: send the key, or omit the checksum.")
		}
		return object.BodyDigests{ETag: etag}, err
	}
	algo, typ, err := w.chooseAlgorithm(up)
	if err != nil {
		return object.BodyDigests{ETag: etag}, err
	}
	text, err := combineChecksums(algo, typ, parts)
	if err != nil {
		return object.BodyDigests{}, err
	}
	if w.value != "" && w.value != text && !(typ == auth.Composite && strings.HasPrefix(text, w.value+"-")) {
		return object.BodyDigests{}, newError("BadDigest", "The checksum of the whole object does not match: the "+
			"computed value is "+text+".")
	}
	sum := object.Checksum{Algo: algo.String(), Value: text, Type: typ.String()}
	return object.BodyDigests{ETag: etag, Checksums: []object.Checksum{sum}}, nil
}

// chooseAlgorithm returns the checksum algorithm and type of the object: the upload's if it has one,
// otherwise the client's, otherwise the default.
func (w *expectedChecksum) chooseAlgorithm(up object.UploadInfo) (auth.Algorithm, auth.ChecksumType, error) {
	algo, err := auth.ParseAlgorithm(up.Algo)
	if err != nil {
		return 0, 0, err
	}
	if algo == auth.NoAlgorithm {
		typ := w.typ.String()
		if typ == "" && w.algo != auth.NoAlgorithm && !strings.Contains(w.value, "-") && w.algo < auth.SHA1 {
			typ = fullObject
		}
		algo = cmp.Or(w.algo, defaultChecksum)
		t, err := auth.ParseChecksumType(typ, algo)
		return algo, t, err
	}
	typ, err := auth.ParseChecksumType(up.Type, algo)
	switch {
	case err != nil:
		return 0, 0, err
	case w.algo != auth.NoAlgorithm && w.algo != algo, w.typ != auth.UnsetType && w.typ != typ:
		return 0, 0, newError("InvalidRequest", "The upload was created for "+algo.String()+", "+typ.String()+
			": send that checksum or none.")
	}
	return algo, typ, nil
}

// combineETags returns the ETag of a multipart object.
func combineETags(parts []object.PartInfo) (string, error) {
	h := md5.New()
	for i := range parts {
		raw, err := hex.DecodeString(parts[i].ETag)
		if err != nil || len(raw) != md5.Size {
			return "", wrapError("InvalidPart", "", errPartETag)
		}
		h.Write(raw)
	}
	return hex.EncodeToString(h.Sum(nil)) + "-" + itoa(int64(len(parts))), nil
}

// combineChecksums returns the checksum of a multipart object in S3's text format.
func combineChecksums(algo auth.Algorithm, typ auth.ChecksumType, parts []object.PartInfo) (string, error) {
	sums := make([]auth.Checksum, len(parts))
	sized := make([]auth.PartChecksum, len(parts))
	for i := range parts {
		var found bool
		for _, s := range parts[i].Checksums {
			if s.Algo != algo.String() {
				continue
			}
			var err error
			if sums[i], err = auth.ParseChecksum(algo, s.Value); err != nil {
				return "", err
			}
			found = true
		}
		if !found {
			return "", newError("InvalidRequest", "Part "+itoa(int64(parts[i].Number))+" was uploaded without "+
				algo.String()+" checksum.")
		}
		sized[i] = auth.PartChecksum{Checksum: sums[i], Size: parts[i].Size}
	}
	if typ == auth.FullObject {
		sum, err := auth.FullObjectChecksum(sized)
		return sum.String(), err
	}
	_, text, err := auth.CompositeChecksum(sums)
	return text, err
}
