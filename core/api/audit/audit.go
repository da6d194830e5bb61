// Package audit has what the endpoints of a node tell of each request that they answered: who did what.
package audit

import (
	"strings"

	"granary/core/s3/auth"
)

// Entry is one request.
type Entry struct {
	API       string `json:"api"`                // s3, k2v, web, admin, imap or submission
	From      string `json:"from"`               // address and port of the client; @ for the socket
	Key       string `json:"key,omitempty"`      // an access key, a token's name, a mail address; or none
	Verified  bool   `json:"verified"`           // the signature or token was right; else Key is only claimed
	Operation string `json:"operation"`          // of S3 or K2V; of the admin API its method and URI
	Bucket    string `json:"bucket,omitempty"`   // its name
	Object    string `json:"object,omitempty"`   // its key; K2V: the partition key
	Source    string `json:"source,omitempty"`   // of a copy, as the request names it
	Batch     bool   `json:"batch,omitempty"`    // it is one object of a request, which has an entry too
	Status    int    `json:"status"`             // of HTTP
	Error     string `json:"error,omitempty"`    // the code of a refusal by S3 or the admin API
	Received  int64  `json:"received,omitempty"` // bytes of the request's body
	Sent      int64  `json:"sent,omitempty"`     // bytes of the answer's body

	// Version is the version id that the request names; empty for the current version.
	Version string `json:"version,omitempty"`
	// Bypass is set if the request asks to bypass governance retention.
	Bypass bool `json:"bypass,omitempty"`
	// Name is the name of the token or access key that is created.
	Name string `json:"name,omitempty"`
	// Scope is the scope of the token or console link that is created.
	Scope string `json:"scope,omitempty"`
	// Grantee is the id of the access key that gains or loses Permissions.
	Grantee string `json:"grantee,omitempty"`
	// Permissions is a comma-separated list of read, write, owner, create-buckets and enable-object-lock.
	Permissions string `json:"permissions,omitempty"`
	// MaxRetentionDays is the maximum retention that is set; 0: the default.
	MaxRetentionDays int `json:"max_retention_days,omitempty"`
	// Policy is the bucket policy that was stored. It is never clipped, since that could hide a statement.
	Policy string `json:"policy,omitempty"`
}

// SignedBy names the key of a request: the verified one, else the one that the request claims.
func (e *Entry) SignedBy(verified auth.KeyID, r auth.Request) {
	e.Key, e.Verified = string(verified), verified != ""
	if !e.Verified {
		e.Key = string(auth.Claimed(&r))
	}
}

// Clip cuts each text that a client chose to so many bytes.
func (e *Entry) Clip(most int) {
	for _, text := range [...]*string{&e.Key, &e.Operation, &e.Bucket, &e.Object, &e.Source, &e.Version,
		&e.Name, &e.Scope, &e.Grantee} {
		*text = strings.Clone((*text)[:min(len(*text), most)])
	}
}

// Sink takes an entry. Many tasks call it at a time, and their requests end when it returns.
type Sink func(Entry)
