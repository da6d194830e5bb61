package notify

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"granary/core/service/alert"
)

var message = alert.Message{Title: "granary warning: disk failed", Text: "the disk at /mnt/a", Alerts: []alert.Alert{}}

func TestDescribe(t *testing.T) {
	for url, want := range map[string]string{
		"ntfy://me:hunter2@ntfy.test/hunter2":                     "ntfy://ntfy.test",
		"smtp://me:hunter2@mail.test:587/?from=a@b.test&to=c@d.e": "smtp://mail.test:587",
		"matrix://:hunter2@matrix.test/?rooms=%23a:matrix.test":   "matrix://matrix.test",
		"https://hooks.test/hunter2?key=hunter2":                  "https://hooks.test",
		"ntfy://ntfy.test":                                        "topic is required",
		"ntfy://ntfy.test/a?priority=hunter2":                     "priority",
		"smtp://me:hunter2@mail.test/?from=a@b.test":              "toAddress missing",
		"matrix://me:hunter2@matrix.test/?rooms=a":                "access token",
		"matrix://:hunter2@matrix.test/":                          "want a room",
		"matrix://:hunter2@matrix.test/?rooms=#a:matrix.test":     "%23",
		"pigeon://hunter2@loft":                                   "must start with",
		"https://me:hunter2%@hooks.test":                          "want a URL",
		"hunter2":                                                 "want a URL",
	} {
		got, err := NewSender().Describe(url)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || err == nil && got != want || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}

// httpURLs returns a URL with secrets for each service that uses HTTP.
func httpURLs(server *httptest.Server) []string {
	host := strings.TrimPrefix(server.URL, "http://")
	return []string{"http://" + host + "/hunter2?key=hunter2", "ntfy://me:hunter2@" + host + "/hunter2?scheme=http",
		"matrix://:hunter2@" + host + "/?rooms=!a:b&disableTLS=yes"}
}

func TestSendDeliversTitleAndText(t *testing.T) {
	received := make(chan string, 2)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); !strings.Contains(r.URL.Path, "/join/") {
			received <- r.Header.Get("Title") + string(body)
		}
		io.WriteString(w, `{"room_id":"!a:b"}`)
	}))
	defer server.Close()
	for _, url := range httpURLs(server) {
		if err := NewSender().Send(t.Context(), url, message); err != nil {
			t.Fatalf("%s: %v", url, err)
		}
		if got := <-received; !strings.Contains(got, message.Title) || !strings.Contains(got, message.Text) {
			t.Errorf("%s: received %q", url, got)
		}
	}
}

// A rejection, a redirect and an unreachable server are failures, whose errors reveal no secret even if the server
// quotes the request.
func TestFailuresRevealNoSecret(t *testing.T) {
	for _, status := range []int{http.StatusForbidden, http.StatusFound, 0} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/login" {
				w.Header().Set("Location", "/login")
				w.WriteHeader(status)
			}
			if status == http.StatusForbidden {
				json.NewEncoder(w).Encode(map[string]string{"error": "denied: " + r.URL.String()})
			}
		}))
		if status == 0 {
			server.Close()
		}
		for _, url := range httpURLs(server) {
			err := NewSender().Send(t.Context(), url, message)
			if err == nil || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("status %d from %s: %v", status, url, err)
			}
		}
		server.Close()
	}
}
