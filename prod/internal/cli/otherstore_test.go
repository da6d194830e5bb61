package cli

import (
	"net/http"
	"net/http/httptest"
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
		s.run(ExitFailed, "of the store at --admin", command+" --admin "+failing.URL)
	}
}

func TestSecretsOfGarageNeedTLS(t *testing.T) {
	s := startTestStore(t)
	s.run(2, "--allow-http", "import http://127.0.0.1:1 --garage-admin http://garage.example.invalid:3903")
}
