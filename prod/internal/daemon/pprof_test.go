package daemon

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestProfilesAreOnlyOnTheSocket(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Admin.Listen = "127.0.0.1:0"
	d := start(t, opts)
	servesProfile := func(c *http.Client, base string) bool {
		resp, err := c.Get(base + "/debug/pprof/goroutine?debug=1")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return err == nil && strings.HasPrefix(string(body), "goroutine profile:")
	}
	if !servesProfile(overSocket(d), "http://admin") {
		t.Error("the socket serves no profile")
	}
	for _, base := range []string{"http://" + d.AdminAddr(), d.S3URL()} {
		if servesProfile(http.DefaultClient, base) {
			t.Errorf("%s serves a profile", base)
		}
	}
}
