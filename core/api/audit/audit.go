// Package audit defines the audit log entry that a node's endpoints emit for each request, and keeps recent
// traffic statistics and denied requests in memory.
//
// This package is not public API, and may change at any time.
package audit

import (
	"strings"

	"granary/core/s3/auth"
)

// Entry is the audit log record of one request.
type Entry struct {
	API       string `json:"api"`                      // s3, k2v, web, admin, imap or submission
	From      string `json:"client_address"`           // client address and port; @ for the local socket
	Key       string `json:"key,omitempty"`            // access key ID, admin token name or mail address, if any
	Verified  bool   `json:"verified"`                 // the credentials were valid; otherwise Key is only claimed
	Operation string `json:"operation"`                // S3 or K2V operation; method and URI for the admin API
	Bucket    string `json:"bucket,omitempty"`         // bucket name
	Object    string `json:"object,omitempty"`         // object key, or K2V partition key
	Source    string `json:"source,omitempty"`         // copy source, as given in the request
	Batch     bool   `json:"batch,omitempty"`          // one object of a batch request, which has its own entry
	Status    int    `json:"status"`                   // HTTP status
	Error     string `json:"error,omitempty"`          // error code from S3 or the admin API
	Received  int64  `json:"received_bytes,omitempty"` // size of the request body in bytes
	Sent      int64  `json:"sent_bytes,omitempty"`     // size of the response body in bytes

	// Principal is the user or access key that Key acts as, if that is not Key itself.
	Principal string `json:"principal,omitempty"`
	// Session is the ID of the temporary credentials that the request used or obtained. Key is then the access key,
	// user or role behind them.
	Session string `json:"session,omitempty"`
	// SessionName is the name that the client gave the session.
	SessionName string `json:"session_name,omitempty"`
	// Subject is the claim sub of the token with which the request assumed a role or signed in.
	Subject string `json:"subject,omitempty"`

	// RequestID is the X-Amz-Request-Id of the response to an S3 or K2V request.
	RequestID string `json:"request_id,omitempty"`
	// DurationMillis is the time from the end of the header of an S3 or K2V request to the last write of its
	// response. It is 0 in the entries for the objects of a batch.
	DurationMillis float64 `json:"duration_ms,omitempty"`

	// Version is the version ID in the request. It is empty for the current version.
	Version string `json:"version,omitempty"`
	// Bypass is set if the request asks to bypass governance retention.
	Bypass bool `json:"bypass,omitempty"`
	// Name is the name of the admin token or access key that the request creates.
	Name string `json:"name,omitempty"`
	// Scope is the scope of the admin token or console link that the request creates.
	Scope string `json:"scope,omitempty"`
	// Grantee is the ID of the access key that gains or loses Permissions.
	Grantee string `json:"grantee,omitempty"`
	// Permissions is a comma-separated list of read, write, owner, create-buckets, enable-object-lock,
	// set-dates and empty-trash.
	Permissions string `json:"permissions,omitempty"`
	// MaxRetentionDays is the maximum retention that the request sets; 0 means the default.
	MaxRetentionDays int `json:"max_retention_days,omitempty"`
	// Policy is the bucket policy that the request stored. It is never truncated, since that could hide a
	// statement.
	Policy string `json:"policy,omitempty"`
	// Change is the requested change to a user, group, role or trash, as JSON. It is never truncated either.
	Change string `json:"change,omitempty"`
}

// SetAccessKey sets Key and Verified. If verified is empty, it records the unverified access key that the
// request claims.
func (e *Entry) SetAccessKey(verified auth.KeyID, r auth.Request) {
	e.Key, e.Verified = string(verified), verified != ""
	if !e.Verified {
		e.Key = string(auth.ClaimedKey(&r))
	}
}

// Truncate shortens each client-supplied field, except Policy, to at most maxBytes.
func (e *Entry) Truncate(maxBytes int) {
	for _, text := range [...]*string{&e.Key, &e.Operation, &e.Bucket, &e.Object, &e.Source, &e.Version,
		&e.Name, &e.Scope, &e.Grantee, &e.Subject} {
		*text = strings.Clone((*text)[:min(len(*text), maxBytes)])
	}
}

// Sink receives audit log entries. It is called concurrently, and each request blocks until the call returns.
type Sink func(Entry)
