package admin

import (
	"context"
	"net/http"
	"testing"

	"granary/core/api/admin/bucketapi"
	"granary/core/api/internal/signer"
	"granary/core/store/bucket"
)

// laggingBuckets is a store whose local copy lacks all CORS rules and policies.
type laggingBuckets struct{ *fakeBuckets }

func (l laggingBuckets) ByName(ctx context.Context, name string) (bucket.Bucket, error) {
	b, err := l.fakeBuckets.ByName(ctx, name)
	b.CORS, b.Policy = nil, nil
	return b, err
}

// TestEditsStartFromQuorum checks that adding a rule keeps those that have not reached this node yet.
func TestEditsStartFromQuorum(t *testing.T) {
	w := newWorld()
	w.reconfigure(func(c *Config) { c.Buckets = laggingBuckets{w.buckets} })
	var b bucketapi.Bucket
	for _, name := range []string{"a", "b"} {
		w.must(t, "POST", "/v1/buckets/photos/cors/rules",
			`{"AllowedOrigins":["https://`+name+`"],"AllowedMethods":["GET"]}`, nil)
		w.must(t, "POST", "/v1/buckets/photos/public", `{"prefix":"`+name+`/"}`, &b)
	}
	if len(b.Rules) != 2 || len(b.PublicPrefixes) != 2 {
		t.Errorf("the CORS rules are %v and the public prefixes %v; want two of each", b.Rules, b.PublicPrefixes)
	}
}

// TestPrefixesMatchLiterally checks that a prefix cannot widen a grant with wildcards or the owner permission.
func TestPrefixesMatchLiterally(t *testing.T) {
	for _, c := range []struct{ operation, body string }{
		{operation: "public", body: `{"prefix":"web/*"}`},
		{operation: "allow", body: `{"key":"GKA","read":true,"prefix":"${aws:userid}"}`},
		{operation: "allow", body: `{"key":"GKA","read":true,"owner":true,"prefix":"home/"}`},
	} {
		if code, _ := newWorld().do(t, "POST", "/v1/buckets/photos/"+c.operation, c.body, nil); code != 400 {
			t.Errorf("%s %s: status %d, want 400", c.operation, c.body, code)
		}
	}
}

// lastOperator records the operator of the last S3 request.
type lastOperator struct{ signer.Operator }

func (l *lastOperator) ServeOperator(_ http.ResponseWriter, _ *http.Request, as signer.Operator) {
	l.Operator = as
}

// TestDeletedTokenRevokesOperator checks that a running S3 request learns that its token was deleted.
func TestDeletedTokenRevokesOperator(t *testing.T) {
	w, last := newWorld(), &lastOperator{}
	w.reconfigure(func(c *Config) { c.S3 = last })
	if code := w.ask("GET", "/v1/s3?request=/photos/a", "for keys"); code != 200 || last.Revoked() {
		t.Fatalf("status %d, or the operator is revoked too early", code)
	}
	if err := w.buckets.DeleteToken(t.Context(), "for keys"); err != nil || !last.Revoked() {
		t.Errorf("the operator is not revoked: %v", err)
	}
}

// TestRevokingUnknownPrefixGrantFails checks that a mistyped key or prefix is not reported as a revocation.
func TestRevokingUnknownPrefixGrantFails(t *testing.T) {
	w := newWorld()
	w.must(t, "POST", "/v1/buckets/photos/allow", `{"key":"a","read":true,"prefix":"home/"}`, nil)
	for _, body := range []string{`{"key":"a","read":true,"prefix":"home"}`,
		`{"key":"b","read":true,"prefix":"home/"}`} {
		if code, _ := w.do(t, "POST", "/v1/buckets/photos/deny", body, nil); code != 404 {
			t.Errorf("%s: status %d, want 404", body, code)
		}
	}
	w.must(t, "POST", "/v1/buckets/photos/deny", `{"key":"a","read":true,"prefix":"home/"}`, nil)
}

func TestRevokingFromUnknownKeyFails(t *testing.T) {
	if code, _ := newWorld().do(t, "POST", "/v1/buckets/photos/deny", `{"key":"mistyped","read":true}`,
		nil); code != 404 {
		t.Errorf("status %d, want 404", code)
	}
}

func TestKeyNameIsNotReused(t *testing.T) {
	w := newWorld()
	w.must(t, "POST", "/v1/keys", `{"name":"twice"}`, nil)
	if code, _ := w.do(t, "POST", "/v1/keys", `{"name":"twice"}`, nil); code != 409 {
		t.Errorf("status %d, want 409", code)
	}
}
