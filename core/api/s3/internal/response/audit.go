package response

import (
	"cmp"

	"granary/core/api/audit"
	"granary/core/api/internal/signer"
)

// AuditEntry returns the audit log entry for the request and the response so far.
func (w *Writer) AuditEntry() audit.Entry {
	r := w.request
	e := audit.Entry{
		API:       "s3",
		RequestID: r.ID,
		From:      r.HTTP.RemoteAddr,
		Operation: r.OpName,
		Bucket:    cmp.Or(r.ResolvedBucket, r.BucketName),
		Object:    string(cmp.Or(w.StoredKey, r.Key)),
		Version:   r.Params.Get("versionId"),
		Source:    r.Headers.Get("X-Amz-Copy-Source"),
		Bypass:    r.RequestsGovernanceBypass(),
		Policy:    w.StoredPolicy,
		Status:    w.Status,
		Error:     w.ErrorCode,
		Sent:      w.Sent,
		Received:  r.BytesReceived(),
	}
	e.SetAccessKey(r.Signature.Key, r.SignedParts())
	signer.Describe(&e, &r.Signer)
	return e
}
