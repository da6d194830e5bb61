package s3_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/rpc"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/identity"
)

// absentVersion is a well-formed version ID that no object has.
const absentVersion = "AAAAAAAAAAAAAAAAAAAAAA"

// badInput is an invalid request, with the status and the error code of its response.
type badInput struct {
	name   string
	status int
	code   string
	ask    ask
}

// TestBadInput checks that invalid requests are rejected with a clear error code and cause no data loss.
func TestBadInput(t *testing.T) {
	tests := slices.Concat(
		badNames(),
		badHeaders(),
		badOperations(),
		badCopiesAndCreations(),
		badMultipartRequests(),
		badDeletions(),
		badChecksums(),
		badSignaturesAndBodies(),
	)
	worlds := &reusedWorld{setUp: func(w *world) {
		w.put("a", "precious")
		w.createUpload("a")
		w.must(200, ask{method: "PUT", target: "/bucket/a?partNumber=2&" + lastUpload, body: "x"})
	}}
	defer worlds.discard()
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := worlds.get(t)
			w.refused(tt.status, tt.code, tt.ask)
			if got := w.content("a"); got != "precious" {
				t.Errorf("the object has changed: %q", got)
			}
			want := 1
			if tt.status == 404 { // an answer, and no failure
				want = 0
			}
			if len(w.env.lines) != want {
				t.Errorf("%d log lines, want %d: %q", len(w.env.lines), want, w.env.lines)
			}
		})
	}
}

func putData(target string, headers ...string) ask {
	return ask{method: "PUT", target: target, body: "data", headers: headers}
}

func completeUploadXML(parts string) string {
	return "<CompleteMultipartUpload>" + parts + "</CompleteMultipartUpload>"
}

func preflight(target string) ask {
	return ask{
		method:  "OPTIONS",
		target:  target,
		key:     "-",
		headers: []string{"Origin: https://a.example", "Access-Control-Request-Method: GET"},
	}
}

func putRules(rules string) ask {
	return ask{
		method: "PUT",
		target: "/bucket?cors",
		body:   "<CORSConfiguration>" + rules + "</CORSConfiguration>",
	}
}

func corsXML(origin, method, more string) string {
	return "<CORSRule><AllowedOrigin>" + origin + "</AllowedOrigin><AllowedMethod>" + method +
		"</AllowedMethod>" + more + "</CORSRule>"
}

func put2anonymous() ask { return ask{method: "PUT", target: "/bucket/a", body: "data", key: "-"} }

type errReader struct{ err error }

func (r errReader) Read([]byte) (int, error) { return 0, r.err }

type slowError struct{}

func (slowError) Error() string { return "i/o timeout" }

func (slowError) Timeout() bool { return true }

// TestRequestTimeSkew checks requests whose time differs from the server's.
func TestRequestTimeSkew(t *testing.T) {
	for _, d := range []time.Duration{20 * time.Minute, -20 * time.Minute} {
		w := newWorld(t)
		r := w.request(ask{method: "GET", target: "/bucket"})
		w.env.wall = w.env.wall.Add(d)
		if resp := w.serve(r); resp.StatusCode != 403 || errorCode(text(resp)) != "RequestTimeTooSkewed" {
			t.Errorf("clock off by %v: %d", d, resp.StatusCode)
		}
	}
}

// TestErrorMapping checks the S3 error code for each error from the lower layers.
func TestErrorMapping(t *testing.T) {
	unknown := &quorum.Error{Op: "write", Subject: "x", Need: 2, Of: 3, Got: 1, Unknown: true}
	unsent := &quorum.Error{Op: "write", Subject: "x", Need: 2, Of: 3, Got: 1}
	busy := &quorum.Error{
		Op:     "write",
		Need:   2,
		Of:     3,
		Causes: []quorum.ReplicaCause{{Node: "a", Err: rpc.ErrOverloaded}},
	}
	full := func(n int) error { // of three replicas, one of which has stored it
		other := []error{rpc.ErrUnsent, block.ErrDiskFull}[n-1]
		return &quorum.Error{
			Op:      "write",
			Need:    2,
			Of:      3,
			Got:     1,
			Unknown: true,
			Causes:  []quorum.ReplicaCause{{Node: "a", Err: block.ErrDiskFull}, {Node: "b", Err: other}},
		}
	}
	tests := []struct {
		err    error
		put    int
		code   string
		get    int
		getTo  string
		unlike string
	}{
		{err: unknown, put: 503, code: "OutcomeUnknown", get: 503, getTo: "ServiceUnavailable"},
		{err: unsent, put: 503, code: "ServiceUnavailable", get: 503, getTo: "ServiceUnavailable"},
		{err: busy, put: 503, code: "SlowDown", get: 503, getTo: "SlowDown"},
		{err: full(1), put: 503, code: "OutcomeUnknown", get: 507, getTo: "InsufficientStorage"},
		{err: full(2), put: 507, code: "InsufficientStorage", get: 507, getTo: "InsufficientStorage"},
		{err: context.DeadlineExceeded, put: 503, code: "OutcomeUnknown", get: 503, getTo: "ServiceUnavailable"},
		{err: block.ErrDisk, put: 500, code: "InternalError", get: 500, getTo: "InternalError", unlike: "disk error"},
		{err: identity.ErrDenied, put: 403, code: "AccessDenied", get: 403, getTo: "AccessDenied"},
	}
	for _, tt := range tests {
		w := newWorld(t)
		w.objects.fail = fmt.Errorf("put: %w", tt.err)
		body := w.refused(tt.put, tt.code, ask{method: "PUT", target: "/bucket/a", body: "x"})
		w.refused(tt.get, tt.getTo, ask{method: "GET", target: "/bucket/a"})
		resp := w.do(ask{method: "GET", target: "/bucket/a"})
		if (resp.Header.Get("Retry-After") != "") != (tt.get == 503) {
			t.Errorf("%v: Retry-After %q", tt.err, resp.Header.Get("Retry-After"))
		}
		if tt.unlike != "" && strings.Contains(body, tt.unlike) {
			t.Errorf("the client is told of the inside: %s", body)
		}
	}
}

// TestClosedBucket checks that the response to a write rejected by a closed bucket reflects the current state
// of the bucket's name.
func TestClosedBucket(t *testing.T) {
	w := newWorld(t)
	w.objects.fail = fmt.Errorf("put: %w", bucket.ErrWriteLocked)
	w.refused(503, "OutcomeUnknown", ask{method: "PUT", target: "/bucket/a", body: "x"})

	w.objects.fail = nil
	deleteBucket := sync.OnceFunc(func() { w.withBucket(w.buckets.Delete) })
	w.refused(404, "NoSuchBucket", ask{
		method: "PUT",
		target: "/bucket/a",
		body:   "x",
		wire:   late{strings.NewReader("x"), deleteBucket},
	})
}

// unconfirmedBuckets cannot reach a quorum to look up a bucket's name again.
type unconfirmedBuckets struct{ *bucket.Store }

func (unconfirmedBuckets) ConfirmExists(context.Context, bucket.Bucket) error {
	return quorum.ErrUnavailable
}

// Other replicas may have stored a write that a closed bucket has rejected, even if its name cannot be looked up.
func TestClosedBucketWithoutQuorum(t *testing.T) {
	w := newWorld(t)
	w.config.Buckets = unconfirmedBuckets{w.host.Node.Buckets()}
	w.restart()
	w.objects.fail = fmt.Errorf("put: %w", bucket.ErrWriteLocked)
	w.refused(503, "OutcomeUnknown", ask{method: "PUT", target: "/bucket/a", body: "x"})
}

// TestGrants checks which operations each permission allows.
func TestGrants(t *testing.T) {
	u := "?" + lastUpload
	asks := []struct {
		name             string
		ask              ask
		read, write, own int
	}{
		{name: "list buckets", ask: ask{method: "GET", target: "/"}, read: 200, write: 200, own: 200},
		{name: "create", ask: ask{method: "PUT", target: "/bucket3"}, read: 403, write: 403, own: 403},
		{name: "head bucket", ask: ask{method: "HEAD", target: "/bucket"}, read: 200, write: 200, own: 200},
		{name: "location", ask: ask{method: "GET", target: "/bucket?location"}, read: 200, write: 200, own: 200},
		{name: "list", ask: ask{method: "GET", target: "/bucket"}, read: 200, write: 403, own: 403},
		{name: "list 2", ask: ask{method: "GET", target: "/bucket?list-type=2"}, read: 200, write: 403, own: 403},
		{name: "uploads", ask: ask{method: "GET", target: "/bucket?uploads"}, read: 403, write: 200, own: 403},
		{name: "parts", ask: ask{method: "GET", target: "/bucket/a" + u}, read: 403, write: 200, own: 403},
		{name: "get", ask: ask{method: "GET", target: "/bucket/a"}, read: 200, write: 403, own: 403},
		{name: "head", ask: ask{method: "HEAD", target: "/bucket/a"}, read: 200, write: 403, own: 403},
		{name: "put", ask: ask{method: "PUT", target: "/bucket/b"}, read: 403, write: 200, own: 403},
		{name: "delete", ask: ask{method: "DELETE", target: "/bucket/b"}, read: 403, write: 204, own: 403},
		{
			name: "delete many",
			ask: ask{
				method: "POST",
				target: "/bucket?delete",
				body:   "<Delete><Object><Key>b</Key></Object></Delete>",
			},
			read:  403,
			write: 200,
			own:   403,
		},
		{
			name:  "copy",
			ask:   ask{method: "PUT", target: "/bucket/b", headers: []string{"X-Amz-Copy-Source: bucket/a"}},
			read:  403,
			write: 403,
			own:   403,
		},
		{name: "create upload", ask: ask{method: "POST", target: "/bucket/a?uploads"}, read: 403, write: 200, own: 403},
		{
			name:  "part",
			ask:   ask{method: "PUT", target: "/bucket/a" + u + "&partNumber=1"},
			read:  403,
			write: 200,
			own:   403,
		},
		{name: "abort", ask: ask{method: "DELETE", target: "/bucket/a" + u}, read: 403, write: 204, own: 403},
		{name: "delete bucket", ask: ask{method: "DELETE", target: "/bucket"}, read: 403, write: 403, own: 409},
		{name: "get rules", ask: ask{method: "GET", target: "/bucket?cors"}, read: 403, write: 403, own: 404},
		{name: "put rules", ask: putRules(corsXML("*", "GET", "")), read: 403, write: 403, own: 200},
		{name: "get policy", ask: ask{method: "GET", target: "/bucket?policy"}, read: 403, write: 403, own: 404},
		{name: "delete policy", ask: ask{method: "DELETE", target: "/bucket?policy"}, read: 403, write: 403, own: 204},
		{
			name:  "get block",
			ask:   ask{method: "GET", target: "/bucket?publicAccessBlock"},
			read:  403,
			write: 403,
			own:   404,
		},
		{name: "get list", ask: ask{method: "GET", target: "/bucket?acl"}, read: 200, write: 200, own: 200},
		{name: "get object's list", ask: ask{method: "GET", target: "/bucket/a?acl"}, read: 200, write: 200, own: 200},
		{
			name:  "put list",
			ask:   ask{method: "PUT", target: "/bucket?acl&x-amz-acl=private"},
			read:  403,
			write: 403,
			own:   200,
		},
		{
			name:  "put object's list",
			ask:   ask{method: "PUT", target: "/bucket/a?acl&x-amz-acl=private"},
			read:  403,
			write: 200,
			own:   403,
		},
		{name: "delete rules", ask: ask{method: "DELETE", target: "/bucket?cors"}, read: 403, write: 403, own: 204},
		{name: "get site", ask: ask{method: "GET", target: "/bucket?website"}, read: 403, write: 403, own: 404},
		{
			name:  "put site",
			ask:   ask{method: "PUT", target: "/bucket?website", body: websiteXML},
			read:  403,
			write: 403,
			own:   200,
		},
		{name: "delete site", ask: ask{method: "DELETE", target: "/bucket?website"}, read: 403, write: 403, own: 204},
	}
	worlds := &reusedWorld{setUp: func(w *world) {
		w.put("a", "x")
		w.createUpload("a")
	}}
	defer worlds.discard()
	for _, tt := range asks {
		tt.ask.key = guestKey
		for grant, want := range map[bucket.Grant]int{
			{Read: true}:  tt.read,
			{Write: true}: tt.write,
			{Owner: true}: tt.own,
			{}:            403,
		} {
			if (grant == bucket.Grant{}) && tt.ask.target == "/" {
				want = 200
			}
			worlds.get(t).grant(grant)
			worlds.serve(t, tt.ask.build, func(_ *world, resp *http.Response) {
				if resp.StatusCode != want {
					t.Errorf("%s with %+v: status %d, want %d: %s", tt.name, grant, resp.StatusCode, want, text(resp))
				}
			})
		}
	}
}

// TestStepOrder checks the order of the request steps: an error in an earlier step hides errors in later
// steps.
func TestStepOrder(t *testing.T) {
	w := newWorld(t)
	w.ready = errors.New("waiting")
	w.refused(503, "ServiceUnavailable", ask{method: "PUT", target: "/Bad", key: "-"})
	w.ready = nil
	w.refused(400, "InvalidBucketName", ask{method: "PUT", target: "/Bad?x-amz-acl=public", key: "-"})
	w.refused(400, "InvalidArgument",
		ask{method: "PUT", target: "/nowhere/a?x-amz-grant-all=x", key: "-"})
	w.refused(403, "AccessDenied", ask{method: "PUT", target: "/nowhere/a", key: "-"})
	w.refused(404, "NoSuchBucket", ask{method: "PUT", target: "/nowhere/a", key: guestKey})
	w.refused(403, "AccessDenied", ask{
		method: "PUT",
		target: "/bucket/a?partNumber=0&uploadId=x",
		key:    guestKey,
	})
}

// unknownElements returns n empty elements with different names.
func unknownElements(n int) (text string) {
	for i := range n {
		text += fmt.Sprintf("<X%d/>", i)
	}
	return text
}
