package admin

import (
	"granary/core/health"
)

// Fullness answers how full everything is. It is the answer of GET /v1/usage.
type Fullness struct {
	*health.Space
	Buckets []Share `json:"buckets"` // the largest first
	// Keys has the access keys, each with the buckets that it owns; the largest first.
	Keys     []Share  `json:"keys"`
	Warnings []string `json:"warnings"`
}

// Share is what a bucket or an access key holds, in bytes as clients see them.
type Share struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Objects int64  `json:"objects"`
	Bytes   int64  `json:"bytes"` // with versions, and uploads in progress
	Quota
	// Room is how much more it can take: the least that its quota, its owner's and the cluster leave.
	Room  int64  `json:"room_bytes"`
	Error string `json:"error,omitempty"` // why the numbers are not known
}
