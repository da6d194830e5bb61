package s3_test

import (
	"context"
	"go/token"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"granary/core/api/s3/internal/operation"
	"granary/core/store/bucket"
)

// targetOf returns the path and the sub-resource parameter of an operation.
func targetOf(op *operation.Operation) string {
	target := [...]string{
		operation.AtService: "/",
		operation.AtBucket:  "/bucket",
		operation.AtObject:  "/bucket/key",
	}[op.Level]
	if op.Param != "" {
		target += "?" + op.Param
	}
	return target
}

// askFor returns the smallest request that is routed to an operation.
func askFor(op *operation.Operation) ask {
	a := ask{method: op.Method, target: targetOf(op)}
	if op.CopySource {
		a.headers = []string{"X-Amz-Copy-Source: bucket/source"}
	}
	return a
}

// watchedBuckets counts the requests whose handlers are started. Every handler runs inside RunRevocable.
type watchedBuckets struct {
	*bucket.Store
	started *int
}

func (b watchedBuckets) RunRevocable(context.Context, bucket.RequestAuthorization, func(context.Context) error) error {
	*b.started++
	return bucket.ErrRevoked
}

// The handler of an operation is started for a sender with the permission, and for nobody else. Since the test ends
// each request before its handler, a handler that is reached in any other way shows as a response other than 403.
func TestNoHandlerRunsWithoutAuthorization(t *testing.T) {
	for _, sender := range []struct {
		name, key, secret string
		allowed           bool
	}{
		{name: "owner", key: adminKey, allowed: true},
		{name: "anonymous", key: "-"},
		{name: "key without permissions", key: guestKey},
		{name: "wrong secret", key: adminKey, secret: "wrong"},
	} {
		w, started := newWorld(t), 0
		w.config.Buckets = watchedBuckets{w.host.Node.Buckets(), &started}
		w.restart()

		for _, op := range operation.Implemented() {
			a := askFor(op)
			a.key, a.secret = sender.key, sender.secret
			r := w.request(a)
			if op == operation.PostObject { // the form's helper signs only as the owner
				r = w.form(formAsk{fields: []string{"key=up/key"}, anon: !sender.allowed})
			}

			started = 0
			resp := w.serve(r)
			want := oneIf(sender.allowed || (op == operation.ListBuckets && sender.key == guestKey))
			if started != want || resp.StatusCode != http.StatusForbidden {
				t.Errorf("%s from %s: started %d times, want %d; status %d", op.Name, sender.name, started, want,
					resp.StatusCode)
			}
		}
	}
}

// A handler can leave its package only inside an access.Route, which the compiler keeps closed. This holds as long as
// no package exports a function with a handler's signature.
func TestHandlersAreNotExported(t *testing.T) {
	paths, err := filepath.Glob("internal/*/*.go")
	if err != nil || len(paths) == 0 {
		t.Fatal(paths, err)
	}
	handler := regexp.MustCompile(
		`(?m)^func (?:\(.*?\) )?(\w+)\(\s*\w+ \*response\.Writer,\s+\w+ \*request\.Request,\s+` +
			`\w+ \*access\.Authorization\) error`)
	found := 0
	for _, path := range paths {
		source, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range handler.FindAllSubmatch(source, -1) {
			if found++; token.IsExported(string(m[1])) {
				t.Errorf("%s exports the handler %s", path, m[1])
			}
		}
	}
	if found < 50 {
		t.Errorf("found only %d handlers: has their signature changed?", found)
	}
}
