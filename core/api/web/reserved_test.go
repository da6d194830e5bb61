package web

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"

	"granary/core/s3/website"
	"granary/core/store/bucket"
)

// squatter has created a site under every bucket name.
type squatter struct{ *fakeStore }

func (s squatter) ResolveLocal(ctx context.Context, _ string) (bucket.Bucket, error) {
	return s.fakeStore.ResolveLocal(ctx, "blog")
}

func get(h *Handler, page string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest("GET", "http://"+page, nil))
	return w
}

// TestReservedHosts checks that no bucket is served under the operator's host names.
func TestReservedHosts(t *testing.T) {
	s := newFakeStore()
	h := New(Config{
		Env:      silentEnv{},
		Buckets:  squatter{s},
		Objects:  s.withOptions,
		S3:       s,
		Domains:  []string{"example.org", "web.store.example"},
		Reserved: []string{"Mail.example.org", "*.s3.example.org", "*.store.example"},
	})
	for host, want := range map[string]int{
		"example.org":            404,
		"MAIL.example.org.:443":  404,
		"photos.s3.example.org":  404,
		"photos.store.example":   404,
		"web.store.example":      404,
		"blog.example.org":       200,
		"blog.web.store.example": 200,
		"mystore.example":        200,
	} {
		if got := get(h, host+"/").Code; got != want {
			t.Errorf("%s: %d, want %d", host, got, want)
		}
	}
}

// TestValidationPaths checks that certificate validation paths never return an object, an error document or a
// redirect.
func TestValidationPaths(t *testing.T) {
	s := newFakeStore()
	s.objects[".well-known/acme-challenge/a"], s.objects[".well-known/security.txt"] = "proof", "contact"
	s.site.Rules = []website.Rule{{Prefix: ".well-known/pki", Target: website.RedirectTarget{Host: "other.example"}}}
	h := New(Config{Env: silentEnv{}, Buckets: s, Objects: s.withOptions, S3: s})
	for _, key := range []string{"acme-challenge/a", "%61cme-challenge/b", "pki-validation/a"} {
		if w := get(h, "blog/.well-known/"+key); w.Code != 404 || w.Body.String() == "oops" {
			t.Errorf("%s: %d %s", key, w.Code, w.Body)
		}
	}
	if w := get(h, "blog/.well-known/security.txt"); w.Code != 200 {
		t.Errorf("another well-known path: %d", w.Code)
	}
}

// TestPrivateBucketsAreHidden checks that a bucket without a website gets the same response as a missing
// bucket.
func TestPrivateBucketsAreHidden(t *testing.T) {
	s := newFakeStore()
	h := New(Config{Env: silentEnv{}, Buckets: s, Objects: s.withOptions, S3: s})
	private, absent := get(h, "plain/").Body.String(), get(h, "other/").Body.String()
	if strings.ReplaceAll(private, "plain", "other") != absent {
		t.Errorf("a private bucket:\n%s\nnone:\n%s", private, absent)
	}
}
