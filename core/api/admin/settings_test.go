package admin_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/bucketapi"
	"granary/sim/testtier"
)

// TestEditsStartFromQuorum checks that adding a rule keeps those that have not reached this node yet.
func TestEditsStartFromQuorum(t *testing.T) {
	w := newClusterOfThree(t)
	var b bucketapi.Bucket
	for _, edit := range [][2]string{{"cors/rules", `{"AllowedOrigins":["https://%s"],"AllowedMethods":["GET"]}`},
		{"public", `{"prefix":"%s/"}`}} {
		w.wait(10 * time.Second)
		w.at = 1
		w.check(w.Net.Model().Isolate("here"))
		w.must("POST", "/v1/buckets/photos/"+edit[0], fmt.Sprintf(edit[1], "a"), nil)
		w.at = 0
		w.check(w.Net.Model().EndIsolation("here"))
		w.must("POST", "/v1/buckets/photos/"+edit[0], fmt.Sprintf(edit[1], "b"), &b)
	}
	if len(b.Rules) != 2 || len(b.PublicPrefixes) != 2 {
		t.Errorf("the CORS rules are %v and the public prefixes %v; want two of each", b.Rules, b.PublicPrefixes)
	}
}

// TestPrefixesMatchLiterally checks that a prefix cannot widen a grant with wildcards or the owner permission.
func TestPrefixesMatchLiterally(t *testing.T) {
	w := newCluster(t)
	for _, c := range []struct{ operation, body string }{
		{operation: "public", body: `{"prefix":"web/*"}`},
		{operation: "allow", body: `{"key":"GKA","read":true,"prefix":"${aws:userid}"}`},
		{operation: "allow", body: `{"key":"GKA","read":true,"owner":true,"prefix":"home/"}`},
	} {
		if code, _ := w.do("POST", "/v1/buckets/photos/"+c.operation, c.body, nil); code != 400 {
			t.Errorf("%s %s: status %d, want 400", c.operation, c.body, code)
		}
	}
}

// TestRevokingUnknownPrefixGrantFails checks that a mistyped key or prefix is not reported as a revocation.
func TestRevokingUnknownPrefixGrantFails(t *testing.T) {
	w := newCluster(t)
	w.must("POST", "/v1/buckets/photos/allow", `{"key":"a","read":true,"prefix":"home/"}`, nil)
	for _, body := range []string{`{"key":"a","read":true,"prefix":"home"}`,
		`{"key":"b","read":true,"prefix":"home/"}`} {
		if code, _ := w.do("POST", "/v1/buckets/photos/deny", body, nil); code != 404 {
			t.Errorf("%s: status %d, want 404", body, code)
		}
	}
	w.must("POST", "/v1/buckets/photos/deny", `{"key":"a","read":true,"prefix":"home/"}`, nil)
}

func TestRevokingFromUnknownKeyFails(t *testing.T) {
	if code, _ := newCluster(t).do("POST", "/v1/buckets/photos/deny", `{"key":"mistyped","read":true}`,
		nil); code != 404 {
		t.Errorf("status %d, want 404", code)
	}
}

// Imports and "granary apply" look up many names that do not exist yet.
func TestLookupsOfOperatorsAreNotThrottled(t *testing.T) {
	w := newCluster(t)
	for i := range 100 {
		if code, _ := w.do("GET", "/v1/keys/unknown", "", nil); code != 404 {
			t.Fatalf("lookup %d: status %d, want 404", i, code)
		}
	}
}

func TestKeyNameIsNotReused(t *testing.T) {
	w := newCluster(t)
	w.must("POST", "/v1/keys", `{"name":"twice"}`, nil)
	if code, _ := w.do("POST", "/v1/keys", `{"name":"twice"}`, nil); code != 409 {
		t.Errorf("status %d, want 409", code)
	}
}

// A request for public access fails, and only its own node stores it. That node is down while the bucket is made
// private, and must not make it public when it returns.
func TestPrivateOverridesFailedRequest(t *testing.T) {
	testtier.SkipSlow(t)
	for path, body := range map[string]string{"public": `{}`, "acls": `{"enabled":true}`} {
		w := newClusterOfThree(t)
		w.wait(time.Second)
		w.Machines[0].Node.Tables().StoreLocallyFirstForTest()
		writes := 0
		w.intercept = func(method string) error {
			if method == "table.write" {
				writes++
			}
			if (method == "table.write" && writes > 1) || method == "table.pull" {
				return errors.New("the test has dropped the request")
			}
			return nil
		}
		method := map[string]string{"public": "POST", "acls": "PUT"}[path]
		if code, text := w.do(method, "/v1/buckets/photos/"+path, body, nil); code != http.StatusServiceUnavailable {
			t.Fatalf("%s: %d %s", path, code, text)
		}
		var b bucketapi.Bucket
		w.must("GET", "/v1/buckets/photos", "", &b)
		if !b.Public && !b.ACLs {
			t.Fatalf("%s: the node has not stored its own write", path)
		}
		w.Crash(w.Machines[0])
		w.intercept, w.at = nil, 1

		w.must("POST", "/v1/buckets/photos/private", `{"all":true}`, nil)
		w.Boot(w.Machines[0])
		w.wait(time.Minute)
		b = bucketapi.Bucket{}
		w.must("GET", "/v1/buckets/photos", "", &b)
		if b.Public || b.ACLs {
			t.Errorf("%s: public: %v, ACLs: %v", path, b.Public, b.ACLs)
		}
	}
}

// A user keeps the prefix grants of a deleted access key with the same name. A grant to a new key with that name would
// allow it nothing, and is refused until the old ones are revoked.
func TestPrefixGrantToNameKeptByUser(t *testing.T) {
	const key = `{"id":"ben","secret":"0123456789abcdef0123456789abcdef","reuse_name":true}`
	const first, second = `{"key":"ben","prefix":"a/","read":true}`, `{"key":"ben","prefix":"b/","read":true}`
	w := newCluster(t)
	w.must("POST", "/v1/keys/import", key, nil)
	w.must("POST", "/v1/buckets/photos/allow", first, nil)
	w.must("POST", "/v1/identities", `{"id":"user/ben"}`, nil)
	w.must("POST", "/v1/buckets/photos/allow", first, nil)
	w.must("DELETE", "/v1/keys/ben", "", nil)
	w.must("POST", "/v1/keys/import", key, nil)

	if code, body := w.do("POST", "/v1/buckets/photos/allow", second, nil); code != 400 {
		t.Errorf("the grant to the new key: %d %s", code, body)
	}
	w.must("POST", "/v1/buckets/photos/deny", first, nil)
	w.must("POST", "/v1/buckets/photos/allow", second, nil)
}

func TestInputOfForms(t *testing.T) {
	w := newCluster(t)
	for _, c := range []struct{ method, path, body, want string }{
		{"GET", "/v1/size?text=10+mb", "", `"bytes": 10000000`},
		{"GET", "/v1/size?text=10+mx", "", "unknown unit"},
		{"POST", "/v1/keys", `{"name":" "}`, "cannot consist of spaces"},
		{"POST", "/v1/share-links", `{"bucket":"photos","upload":true,"valid_seconds":60,"max_file_bytes":10000000000}`,
			"at most 5 GiB"},
	} {
		_, text := w.do(c.method, c.path, c.body, nil)
		if !strings.Contains(strings.ReplaceAll(text, " ", ""), strings.ReplaceAll(c.want, " ", "")) {
			t.Errorf("%s %s: %s, want %s", c.path, c.body, text, c.want)
		}
	}
}
