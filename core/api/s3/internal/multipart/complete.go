package multipart

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"

	"granary/core/api/s3/internal/access"
	"granary/core/api/s3/internal/ingest"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
	"granary/core/s3/auth"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// completeUploadBodyMax limits the body of CompleteMultipartUpload: 10,000 parts with a checksum each.
const completeUploadBodyMax = 4 << 20

// completeUpload handles the S3 CompleteMultipartUpload operation.
func (h *Handlers) completeUpload(w *response.Writer, r *request.Request, a *access.Authorization) error {
	id, err := r.UploadID()
	if err != nil {
		return err
	}
	whole, err := parseObjectChecksum(r)
	if err != nil {
		return err
	}

	whole.hasSSECKey = r.SSEC != nil
	o := object.CompleteOptions{Size: -1, SSEC: r.SSEC, Condition: r.Condition}
	o.Combine = func(up object.UploadInfo, parts []object.PartInfo) (object.BodyDigests, error) {
		if up.Lock.Mode != bucket.NoRetention { // the maximum may have been lowered since the upload began
			if err := h.Ingester.Buckets.CheckRetention(&a.Bucket, up.Lock.RetainUntil()); err != nil {
				return object.BodyDigests{}, err
			}
		}
		return whole.combineParts(up, parts)
	}

	if value := r.Headers.Get("X-Amz-Mp-Object-Size"); value != "" {
		size, ok := request.ParseNonNegativeInt(value)
		if !ok || size > object.ObjectMax {
			return s3err.InvalidArgument("x-amz-mp-object-size", s3err.Sanitize(value),
				"The value must be the object's size in bytes.")
		}
		o.Size = size
	}

	b, err := a.ReadDocument(completeUploadBodyMax, request.DigestsOfObject)
	if err != nil {
		return err
	}
	if o.Parts, err = parseCompleteUpload(b); err != nil {
		return err
	}

	reservation := h.Ingester.NewReservation(r, a)
	defer reservation.Release()
	if err := reservation.Reserve(r.Key, 1, 0); err != nil { // the parts are already charged to the quota
		return err
	}

	var info object.Info
	err = w.RunWithKeepAlive(func() (err error) {
		info, err = a.Objects.Uploads().CompleteUpload(r.Context, &a.Bucket, r.Key, id, o)
		return err
	})
	if err != nil {
		return err
	}

	w.SetExpirationHeader(&a.Bucket, &info)
	w.SetVersionHeader(&a.Bucket, info.VersionName)
	return w.SendXMLResult("CompleteMultipartUploadResult", func(d *s3xml.Writer) {
		d.WriteText("Location", r.URL())
		d.WriteText("Bucket", r.BucketName)
		d.WriteText("Key", string(r.Key))
		d.WriteETag(info.ETag)
		d.WriteChecksums(info.Checksums)
	})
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
func parseObjectChecksum(r *request.Request) (w expectedChecksum, err error) {
	for a := range auth.Algorithms {
		values := r.Headers[a.HeaderName()]
		if len(values) == 0 {
			continue
		}
		if w.algo != auth.NoAlgorithm || len(values) > 1 {
			return w, s3err.New("InvalidRequest", "The request must not contain more than one checksum.")
		}
		w.value, w.algo = values[0], a
		plain, _, _ := strings.Cut(w.value, "-")
		if _, err := auth.ParseChecksum(a, plain); err != nil {
			return w, err
		}
	}

	switch typ := r.Headers.Get("X-Amz-Checksum-Type"); typ {
	case "":
	case auth.FullObject.String():
		w.typ = auth.FullObject
	case auth.Composite.String():
		w.typ = auth.Composite
	default:
		return w, s3err.InvalidArgument("x-amz-checksum-type", s3err.Sanitize(typ),
			"The value must be FULL_OBJECT or COMPOSITE.")
	}
	return w, nil
}

// combineParts computes the ETag and checksum of a multipart object from its parts, and verifies the checksum
// against the client's value.
//
// Source: "Checking object integrity" in the S3 user guide. The ETag is the MD5 of the parts' MD5s, followed
// by the part count.
func (c *expectedChecksum) combineParts(up object.UploadInfo, parts []object.PartInfo) (object.BodyDigests, error) {
	etag, err := combineETags(parts)
	if err != nil {
		return object.BodyDigests{}, err
	}

	// The checksums of an SSE-C upload are encrypted, so without the key the object gets only an ETag.
	if up.Encrypted && !c.hasSSECKey {
		if c.value != "" {
			err = s3err.New("InvalidRequest", "The checksum of an SSE-C upload cannot be verified without the "+
				"customer-provided key: send the key, or omit the checksum.")
		}
		return object.BodyDigests{ETag: etag}, err
	}

	algo, typ, err := c.chooseAlgorithm(up)
	if err != nil {
		return object.BodyDigests{ETag: etag}, err
	}
	text, err := ingest.CombineChecksums(algo, typ, parts)
	if err != nil {
		return object.BodyDigests{}, err
	}
	if c.value != "" && c.value != text && !(typ == auth.Composite && strings.HasPrefix(text, c.value+"-")) {
		return object.BodyDigests{}, s3err.New("BadDigest", "The checksum of the whole object does not match: the "+
			"computed value is "+text+".")
	}

	sum := object.Checksum{Algo: algo.String(), Value: text, Type: typ.String()}
	return object.BodyDigests{ETag: etag, Checksums: []object.Checksum{sum}}, nil
}

// chooseAlgorithm returns the checksum algorithm and type of the object: the upload's if it has one,
// otherwise the client's, otherwise the default.
func (c *expectedChecksum) chooseAlgorithm(up object.UploadInfo) (auth.Algorithm, auth.ChecksumType, error) {
	algo, err := auth.ParseAlgorithm(up.Algo)
	if err != nil {
		return 0, 0, err
	}

	if algo == auth.NoAlgorithm {
		typ := c.typ.String()
		if typ == "" && c.algo != auth.NoAlgorithm && !strings.Contains(c.value, "-") && c.algo < auth.SHA1 {
			typ = request.FullObject
		}
		algo = cmp.Or(c.algo, request.DefaultChecksum)
		t, err := auth.ParseChecksumType(typ, algo)
		return algo, t, err
	}

	typ, err := auth.ParseChecksumType(up.Type, algo)
	switch {
	case err != nil:
		return 0, 0, err
	case c.algo != auth.NoAlgorithm && c.algo != algo, c.typ != auth.UnsetType && c.typ != typ:
		return 0, 0, s3err.New("InvalidRequest", "The upload was created for "+algo.String()+", "+typ.String()+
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
			return "", s3err.Wrap("InvalidPart", "", errPartETag)
		}
		h.Write(raw)
	}
	return hex.EncodeToString(h.Sum(nil)) + "-" + strconv.Itoa(len(parts)), nil
}
