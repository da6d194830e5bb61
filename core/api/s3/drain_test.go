package s3_test

import (
	"net/http/httptest"
	"testing"
)

type drainRecorder struct {
	*httptest.ResponseRecorder
	allowed bool
}

func (r *drainRecorder) AllowSlowDrain() { r.allowed = true }

func TestSlowDrainNeedsSignature(t *testing.T) {
	w := newWorld(t)
	for name, a := range map[string]ask{"signed": {}, "anonymous": {key: "-"}, "forged": {secret: "wrong"}} {
		a.method = "PUT"
		a.target = "/missing/a"
		a.body = "x"
		out := &drainRecorder{ResponseRecorder: httptest.NewRecorder()}
		w.ServeHTTP(out, w.request(a))
		if out.Code < 400 || out.allowed != (name == "signed") {
			t.Errorf("%s: status %d, slow drain allowed: %v", name, out.Code, out.allowed)
		}
	}
}
