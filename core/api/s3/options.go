package s3

import (
	"crypto/sha256"
	"net/http"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/request"
	"granary/core/api/s3/internal/response"
	"granary/core/api/s3/internal/s3err"
	"granary/core/cluster/feature"
	"granary/core/s3/auth"
	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// applyOptions parses and authorizes the headers that operations of several subjects accept.
func (exc *exchange) applyOptions() error {
	if err := exc.readSSECKeys(); err != nil {
		return err
	}
	if err := exc.checkServerSideEncryption(); err != nil {
		return err
	}
	if err := exc.applyWriteCondition(); err != nil {
		return err
	}
	if err := exc.readImportMark(); err != nil {
		return err
	}
	return exc.readModifiedDate()
}

// readSSECKeys parses the request's SSE-C keys, and echoes the algorithm and key MD5 of the object's key in
// the response.
func (exc *exchange) readSSECKeys() (err error) {
	if exc.r.SourceSSEC, err = exc.r.ParseSSECKey(request.SourceSSECHeaders); err != nil {
		return err
	}
	names := request.ObjectSSECHeaders
	exc.r.SSEC, err = exc.r.ParseSSECKey(names)
	if exc.r.SSEC != nil {
		exc.w.SetHeader(names.Algorithm, "AES256")
		exc.w.SetHeader(names.KeyMD5, exc.r.Headers.Get(names.KeyMD5))
	}
	return err
}

// checkServerSideEncryption rejects a request for server-side encryption unless all storage nodes encrypt
// data at rest, and an SSE-C upload if the bucket blocks them. It also records whether the response reports
// encryption.
func (exc *exchange) checkServerSideEncryption() error {
	wanted := exc.r.Headers[response.HeaderSSE] != nil
	if wanted && exc.r.SSEC != nil {
		return s3err.InvalidArgument("x-amz-server-side-encryption", "AES256",
			"This header cannot be combined with a customer-provided key (SSE-C): omit it.")
	}
	if exc.r.SSEC != nil && exc.r.Op.Writes() && exc.a.Bucket.Encryption.Blocked == bucket.BlockedSSEC {
		return s3err.New("AccessDenied", "The bucket's encryption configuration blocks uploads with a "+
			"customer-provided key (SSE-C).")
	}
	exc.w.EncryptedAtRest = exc.r.SSEC == nil && operation.WithCustomerKey.Has(exc.r.Op) && exc.h.config.Encrypted()
	if wanted && !exc.w.EncryptedAtRest {
		return s3err.New("NotImplemented", "Not all storage nodes encrypt data at rest: omit the header, or ask "+
			"the operator to enable encryption at rest.").AddDetail("Header", "x-amz-server-side-encryption")
	}
	return nil
}

// applyWriteCondition parses the If-Match or If-None-Match condition of a write. It fails a PutObject early
// if the condition does not currently hold, so that clients that wait for 100-continue do not upload in vain.
// Other operations are left to the store, which alone can recognize the retry of a request that succeeded.
func (exc *exchange) applyWriteCondition() error {
	if !operation.ConditionalWrites.Has(exc.r.Op) {
		return nil
	}
	match, absent := exc.r.Headers["If-Match"], len(exc.r.Headers["If-None-Match"]) > 0
	switch {
	case len(match) == 0 && !absent:
		return nil
	case absent && exc.r.Op == operation.DeleteObject && !exc.r.BypassesReadThrough():
		return s3err.New("NotImplemented", "A deletion does not support If-None-Match.").
			AddDetail("Header", "If-None-Match")
	case len(match) > 1 || (len(match) > 0 && absent):
		return s3err.New("NotImplemented", "Only one condition is supported: either If-Match with a single ETag, "+
			"or If-None-Match.")
	}

	// Comparing an ETag reveals it, so it requires the permission to read the object.
	k := object.Condition{Absent: absent}
	if !absent {
		k.ETag = request.UnquoteETag(match[0])
		if k.ETag == "" {
			return s3err.InvalidArgument("If-Match", s3err.Sanitize(match[0]), "The value must be an ETag or *.")
		}
		if err := exc.a.Require("s3:GetObject"); err != nil {
			return err
		}
	}

	// The SDKs repeat this ID in their retries. It is hashed with the key, so that clients cannot use each
	// other's.
	if id := exc.r.Headers.Get("Amz-Sdk-Invocation-Id"); id != "" {
		sum := sha256.Sum256([]byte(string(exc.r.Signer.Key.ID) + "\x00" + id))
		k.RequestID = sum[:16]
	}

	if err := exc.h.imports.CheckImported(exc.r, exc.a, &exc.a.Bucket, exc.r.Key); err != nil {
		return err
	}
	exc.r.Condition = k
	if exc.r.Op != operation.PutObject {
		return nil
	}
	return exc.a.Objects.CheckCondition(exc.r.Context, exc.a.Bucket.ID, exc.r.Key, k)
}

// featureImportMarks enables storing importstate.HeaderMark, which older programs cannot decode.
const featureImportMarks feature.Feature = 8

// readModifiedDate authorizes and parses the request's explicit modification date. It needs a permission that
// only an operator can grant, because a false date defeats lifecycle rules, caches and restores to a point in
// time. Presigned URLs are excluded, since their holder could add the header.
func (exc *exchange) readModifiedDate() error {
	values := exc.r.Headers[s3client.HeaderModified]
	if len(values) == 0 {
		return nil
	}
	if exc.r.Signature.Mechanism != auth.ByHeader || !exc.a.Caller.Principal.SetDates {
		return s3err.New("AccessDenied", "This request is not allowed to set a modification date. Sign it in the "+
			"Authorization header, with a key that was created with --set-dates.")
	}
	date, err := http.ParseTime(values[0])
	if err != nil || date.Unix() <= 0 || len(values) > 1 || exc.r.Version != "" {
		return s3err.InvalidArgument(s3client.HeaderModified, s3err.Sanitize(values[0]),
			"The value must be one HTTP date after the start of 1970, in a request without a version ID.")
	}
	exc.r.Modified = date.Unix()
	return nil
}

// readImportMark accepts the mark of an import. It needs no permission, because it only lets an import replace or
// prune the object that this request writes.
func (exc *exchange) readImportMark() error {
	mark := exc.r.Headers.Get(importstate.HeaderMark)
	if len(mark) > importstate.MarkMax {
		return s3err.InvalidArgument(importstate.HeaderMark, s3err.Sanitize(mark), "The value is too long.")
	}
	if exc.r.BypassesReadThrough() && exc.h.config.Features.Has(featureImportMarks) {
		exc.r.ImportMark = mark
	}
	return nil
}
