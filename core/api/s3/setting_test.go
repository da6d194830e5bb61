package s3_test

import (
	"strings"
	"testing"

	"granary/core/api/s3/internal/operation"
	"granary/core/api/s3/internal/s3err"
	"granary/core/api/s3/internal/s3xml"
)

// TestFixedSettings checks that Get returns the fixed value or a not-configured error, that Put succeeds only
// with that value, and that Delete leaves the default.
func TestFixedSettings(t *testing.T) {
	for _, s := range operation.FixedSettings {
		t.Run("Get"+s.Name, func(t *testing.T) {
			w := newWorld(t)
			target := "/bucket?" + s.Param
			shows := func() {
				t.Helper()
				if s.Code != "" {
					w.refused(s3err.CodeByName[s.Code].Status, s.Code, ask{method: "GET", target: target})
					return
				}
				_, body := w.must(200, ask{method: "GET", target: target})
				if got, err := s3xml.Canonicalize([]byte(body)); got != s.Document || err != nil {
					t.Errorf("%s, %v", got, err)
				}
			}
			shows()
			if s.Document != "" {
				spaced := strings.Replace(strings.ReplaceAll(s.Document, "><", ">\n <"), ">", ` xmlns="x">`, 1)
				w.must(200, ask{method: "PUT", target: target, body: spaced})
			}
			w.refused(501, "NotImplemented", ask{method: "PUT", target: target})
			w.refused(501, "NotImplemented", ask{method: "PUT", target: target, body: "<Other/>"})
			if s.HasDelete {
				w.must(204, ask{method: "DELETE", target: target})
			}
			shows()
		})
	}
}
