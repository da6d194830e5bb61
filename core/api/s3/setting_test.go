package s3

import (
	"strings"
	"testing"
)

// TestFixedSettings checks that Get returns the fixed value or a not-configured error, that Put succeeds only
// with that value, and that Delete leaves the default.
func TestFixedSettings(t *testing.T) {
	for _, s := range fixedSettings {
		t.Run(s.ops[0], func(t *testing.T) {
			w := newWorld(t)
			target := "/bucket?" + s.param
			for _, name := range s.ops {
				if name != "" {
					checkAction(t, settingOps[name])
				}
			}
			shows := func() {
				t.Helper()
				if s.code != "" {
					w.refused(errorCodeByName[s.code].status, s.code, ask{method: "GET", target: target})
					return
				}
				_, body := w.must(200, ask{method: "GET", target: target})
				if got, err := canonicalXML([]byte(body)); got != s.document || err != nil {
					t.Errorf("%s, %v", got, err)
				}
			}
			shows()
			if s.document != "" && s.ops[1] != "" {
				spaced := strings.Replace(strings.ReplaceAll(s.document, "><", ">\n <"), ">", ` xmlns="x">`, 1)
				w.must(200, ask{method: "PUT", target: target, body: spaced})
			}
			if s.ops[1] != "" {
				w.refused(501, "NotImplemented", ask{method: "PUT", target: target})
				w.refused(501, "NotImplemented", ask{method: "PUT", target: target, body: "<Other/>"})
			}
			if s.ops[2] != "" {
				w.must(204, ask{method: "DELETE", target: target})
			}
			shows()
		})
	}
}
