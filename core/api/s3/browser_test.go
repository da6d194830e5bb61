package s3_test

import (
	"strings"
	"testing"
	"time"

	"granary/core/store/identity"
	"granary/core/store/object"
)

// TestActiveContentIsSandboxed checks that objects are served with nosniff, and that scriptable types get a
// sandbox policy. Passive types get none, because browsers do not display a sandboxed PDF.
func TestActiveContentIsSandboxed(t *testing.T) {
	for typ, active := range map[string]bool{
		"text/html":                             true,
		"Text/HTML; charset=utf-8":              true,
		"application/xhtml+xml":                 true,
		"image/svg+xml":                         true,
		"text/xml":                              true,
		"image/png,text/html":                   true,
		"text/xsl":                              true,
		"multipart/x-mixed-replace; boundary=a": true,
		"application/x-unknown":                 true,
		"*/*":                                   true,
		"text/plain; a=b, image/svg":            true,
		"Text/Plain; charset=utf-8":             false,
		"video/mp4":                             false,
		"image/png":                             false,
		"application/pdf":                       false,
		"text/plain":                            false,
		"":                                      false,
	} {
		w := newWorld(t)
		var headers []object.Header
		if typ != "" {
			headers = append(headers, object.Header{Name: "Content-Type", Value: typ})
		}
		w.put("page", "<script>", headers...)
		for _, method := range []string{"GET", "HEAD"} {
			h := w.do(ask{method: method, target: "/bucket/page"}).Header
			policy := h.Get("Content-Security-Policy")
			if strings.HasPrefix(policy, "sandbox ") != active ||
				strings.Contains(policy, "allow-same-origin") {
				t.Errorf("%s of %q: policy %q", method, typ, policy)
			}
			if h.Get("X-Content-Type-Options") != "nosniff" || h.Get("Content-Type") == "" {
				t.Errorf("%s of %q: the browser may guess the type: %v", method, typ, h)
			}
		}
	}
	w := newWorld(t)
	w.put("text", "<script>")
	resp := w.do(ask{method: "GET", target: "/bucket/text?response-content-type=text%2Fhtml"})
	if !strings.HasPrefix(resp.Header.Get("Content-Security-Policy"), "sandbox ") {
		t.Errorf("a signed link makes a page of a text: %v", resp.Header)
	}
}

// TestExpiredKey checks that an expired key gets the same error code as an unknown key, with a message that
// distinguishes the two.
func TestExpiredKey(t *testing.T) {
	w := newWorld(t)
	w.updateKey(guestKey, func(k *identity.Key) { k.Expires = epoch.Add(-time.Second) })
	resp := w.do(ask{method: "GET", target: "/bucket", key: guestKey})
	text := text(resp)
	if resp.StatusCode != 403 || errorCode(text) != "InvalidAccessKeyId" ||
		!strings.Contains(text, "has expired") {
		t.Errorf("%d %s", resp.StatusCode, text)
	}
}

// TestValidationPaths checks that a public bucket cannot serve certificate authority validation paths under
// its host name.
func TestValidationPaths(t *testing.T) {
	const key, host = ".well-known/acme-challenge/token", "bucket.s3.example.org"
	w := newWorld(t)
	w.put(key, "proof")
	w.setPolicy(allowed("Allow", "*", "s3:GetObject", "/*"))
	w.must(403, ask{method: "GET", host: host, target: "/" + key, key: "-"})
	w.must(200, ask{method: "GET", host: host, target: "/" + key})
	w.must(200, ask{method: "GET", target: "/bucket/" + key, key: "-"})
}
