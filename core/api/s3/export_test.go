package s3

import (
	"cmp"
	"net/http"
	"testing"
	"time"
)

// The credentials and the region with which RequestsOfAllOperations signs.
const TestKeyID, TestSecret, TestRegion = adminKey, "admin-secret", region

// RequestsOfAllOperations returns a request for each implemented operation, by the operation's name. The requests
// address the bucket "bucket" and pass routing and authorization, but need not be valid otherwise.
func RequestsOfAllOperations(t *testing.T, now time.Time) map[string]*http.Request {
	w := newWorld(t)
	w.env.wall = now
	paths := [...]string{atService: "/", atBucket: "/bucket", atObject: "/bucket/key"}
	requests := map[string]*http.Request{}
	for id := opNone + 1; id < opCount; id++ {
		o := &operations[id]
		a := ask{method: o.method, target: paths[o.at]}
		if opsCopy.has(id) {
			a.headers = []string{"X-Amz-Copy-Source: bucket/source"}
		}
		if id == opUploadPartCopy {
			a.target += "?uploadId=1"
		}
		if !opsSetting.has(id) {
			requests[o.name] = w.request(a)
		}
	}
	for _, r := range subresourceRoutes {
		if r.op != opNone {
			name := cmp.Or(r.name, operations[r.op].name)
			requests[name] = w.request(ask{method: r.method, target: paths[r.at] + "?" + r.param})
		}
	}
	requests["PostObject"] = w.form(formAsk{fields: []string{"key=up/key"}})
	return requests
}
