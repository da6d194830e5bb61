package cli

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

// A command whose flag names one store sends nothing to another that the environment names.
func TestEnvironmentOfAnotherStore(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the other store has received %s %s", r.Method, r.URL)
	}))
	defer other.Close()
	failing := httptest.NewServer(http.NotFoundHandler())
	defer failing.Close()
	s := startTestStore(t)
	writeFiles(t, s.dir, map[string]string{"public/index.html": "hello"})
	s.env = []string{"AWS_ENDPOINT_URL=" + other.URL, "K2V_ENDPOINT=" + other.URL, "AWS_ACCESS_KEY_ID=elsewhere",
		"AWS_SECRET_ACCESS_KEY=secret"}
	for _, command := range []string{"website publish DIR/public blog --delete", "import DIR/public blog",
		"k2v delete blog p s"} {
		s.run(2, "unset AWS_ACCESS_KEY_ID", command)
		s.run(ExitFailed, "without this check", command+" --admin "+failing.URL)

		args := strings.Fields(strings.ReplaceAll(command, "DIR", s.dir))
		for name, in := range map[string]Invocation{
			"a stopped node":    {Args: slices.Concat(args, []string{"--data", t.TempDir()}), Env: s.env},
			"GRANARY_ADMIN_URL": {Args: args, Env: append(s.env, "GRANARY_ADMIN_URL="+failing.URL)},
		} {
			var out strings.Builder
			in.Out, in.Err = &out, &out
			if code := Main(t.Context(), in); code != ExitFailed || !strings.Contains(out.String(), "this check") {
				t.Errorf("%s with %s: exit %d: %s", command, name, code, &out)
			}
		}
	}
}

func TestSecretsOfGarageNeedTLS(t *testing.T) {
	s := startTestStore(t)
	s.run(2, "--allow-http", "import http://127.0.0.1:1 --garage-admin http://garage.example.invalid:3903")
}
