package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"net/textproto"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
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
		"smtp://mail.test/?from=a@b.test&to=c@d.e&to=hunter2@@":   "invalid e-mail address",
		"matrix://me:hunter2@matrix.test/?rooms=a":                "access token",
		"matrix://:hunter2@matrix.test/":                          "want a room",
		"matrix://:hunter2@matrix.test/?rooms=%20":                "want a room",
		"matrix://:hunter2@matrix.test/?rooms=,":                  "want a room",
		"matrix://:hunter2@matrix.test/?rooms=#a:matrix.test":     "%23",
		"pigeon://hunter2@loft":                                   "must start with",
		"https://me:hunter2%@hooks.test":                          "want a URL",
		"hunter2":                                                 "want a URL",
	} {
		got, err := NewSender().Describe(url)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || (err == nil && got != want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}

// httpURLs returns a URL with secrets for each service that uses HTTP.
func httpURLs(server net.Addr) []string {
	host := server.String()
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
	for _, url := range httpURLs(server.Listener.Addr()) {
		if err := NewSender().Send(t.Context(), url+"&title=attic", message); err != nil {
			t.Fatalf("%s: %v", url, err)
		}
		got := <-received
		if !strings.Contains(got, message.Title) || !strings.Contains(got, message.Text) {
			t.Errorf("%s: received %q", url, got)
		}
		hasPrefixOnce := strings.Contains(got, "attic "+message.Title) && strings.Count(got, "attic") == 1
		if isWebhook := strings.HasPrefix(url, "http:"); !isWebhook && !hasPrefixOnce {
			t.Errorf("%s: received %q, want the URL's title once, before the message's", url, got)
		}
	}
}

// Send ends with its context, even if the server accepts the connection and then stays silent.
func TestSendStopsWhenCancelled(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	// The library's own timeout for mail exceeds the test's, so that only the cancellation can end that call.
	mailURL := "smtp://" + l.Addr().String() + "/?from=me@a.test&to=you@b.test&timeout=24h"
	for _, url := range append(httpURLs(l.Addr()), mailURL) {
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error)
		go func() { result <- NewSender().Send(ctx, url, message) }()
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		cancel()
		if err := <-result; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", url, err)
		}
		conn.Close()
	}
}

// An unknown certificate is refused, unless the URL says otherwise. Destinations that version 0.6 stored have the
// older name of that option.
func TestNtfyVerifiesCertificates(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "{}")
	}))
	defer server.Close()
	for query, delivered := range map[string]bool{
		"":                           false,
		"skiptlsverify=yes":          true,
		"disabletlsverification=yes": true,
	} {
		url := "ntfy://" + server.Listener.Addr().String() + "/topic?" + query
		if err := NewSender().Send(t.Context(), url, message); (err == nil) != delivered {
			t.Errorf("%s: %v", url, err)
		}
	}
}

// Versions 0.1 to 0.6 have accepted and stored these spellings.
func TestStoredNtfyURLsDeliver(t *testing.T) {
	received := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Topic string } // below a path prefix, the topic is in the body
		json.NewDecoder(r.Body).Decode(&body)
		received <- r.URL.Path + body.Topic
		io.WriteString(w, "{}")
	}))
	defer server.Close()
	for rest, want := range map[string]string{
		"/topic/?scheme=http":                         "/topic",
		"//topic?scheme=http":                         "/topic",
		"/ntfy//topic/?scheme=http":                   "/ntfy/topic",
		"/topic?scheme=HTTP":                          "/topic",
		"/topic?scheme=https&disabletls=yes":          "/topic",
		"/topic?scheme=http&Title=a&title=a":          "/topic",
		"/topic?scheme=http&priority=urgent&tags=a,,": "/topic",
		"/topic?scheme=http&priority=&title=":         "/topic",
	} {
		url := "ntfy://" + server.Listener.Addr().String() + rest
		if err := deliver(t, url); err != nil {
			t.Errorf("%s: %v", url, err)
		} else if got := <-received; got != want {
			t.Errorf("%s: published to %s, want %s", url, got, want)
		}
	}
}

// deliver validates a destination and sends to each of its recipients, as a node does.
func deliver(t *testing.T, url string) error {
	s := NewSender()
	_, err := s.Describe(url)
	for _, recipient := range s.SplitRecipients(url) {
		err = errors.Join(err, s.Send(t.Context(), recipient, message))
	}
	return err
}

// A server that has moved gets the message and the credentials, unless the redirect would drop TLS.
func TestRedirectToMovedServer(t *testing.T) {
	var delivered atomic.Int32
	moved := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Header.Get("Authorization") != "" && bytes.Contains(body, []byte(message.Text)) {
			delivered.Add(1)
		}
		io.WriteString(w, `{"room_id":"!a:b"}`)
	}))
	defer moved.Close()
	redirect := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		otherHost := strings.Replace(moved.URL, "127.0.0.1", "localhost", 1)
		http.Redirect(w, r, otherHost+r.URL.RequestURI(), http.StatusPermanentRedirect)
	})
	plain, encrypted := httptest.NewServer(redirect), httptest.NewTLSServer(redirect)
	defer plain.Close()
	defer encrypted.Close()

	for _, format := range []string{"ntfy://me:hunter2@%s/topic?%s", "matrix://:hunter2@%s/?rooms=!a:b&%s"} {
		url := fmt.Sprintf(format, plain.Listener.Addr(), "disabletls=yes")
		if err := deliver(t, url); err != nil || delivered.Swap(0) != 1 {
			t.Errorf("%s was not delivered: %v", url, err)
		}
		url = fmt.Sprintf(format, encrypted.Listener.Addr(), "skiptlsverify=yes")
		if err := deliver(t, url); err == nil || delivered.Swap(0) != 0 {
			t.Errorf("%s was delivered without TLS", url)
		}
	}
}

// A rejection, a redirect to a login page and an unreachable server are failures, whose errors reveal no secret even if
// the server quotes the request.
func TestFailuresRevealNoSecret(t *testing.T) {
	for _, status := range []int{http.StatusForbidden, 302, 303, 307, 0} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/login" {
				w.Header().Set("Location", "/login")
				w.WriteHeader(status)
			} else {
				io.WriteString(w, `{"room_id":"!a:b"}`)
			}
			if status == http.StatusForbidden {
				json.NewEncoder(w).Encode(map[string]string{"error": r.Header.Get("Authorization") + r.URL.String()})
			}
		}))
		if status == 0 {
			server.Close()
		}
		urls := httpURLs(server.Listener.Addr())
		for _, url := range append(urls, urls[1]+"&skiptlsverify=yes", urls[2]+"&skiptlsverify=yes") {
			err := NewSender().Send(t.Context(), url, message)
			hasCredentials := regexp.MustCompile(`hunter2|Basic \w`).MatchString
			if err == nil || hasCredentials(err.Error()) {
				t.Errorf("status %d from %s: %v", status, url, err)
			}
		}
		server.Close()
	}
}

func TestSplitRecipients(t *testing.T) {
	for url, want := range map[string][]string{
		"smtp://me:p%40ss@h/?to=b,a&from=f": {"smtp://me:p%40ss@h/?from=f&to=b", "smtp://me:p%40ss@h/?from=f&to=a"},
		"smtp://h/?toAddresses=a+x,":        {"smtp://h/?to=a+x"},
		"smtp://h/?to=a&to=b":               {"smtp://h/?to=a", "smtp://h/?to=b"},
		"matrix://:t@h/?rooms=%23a,b":       {"matrix://:t@h/?rooms=%23a", "matrix://:t@h/?rooms=b"},
		"matrix://:t@h/?rooms=a,%20":        {"matrix://:t@h/?rooms=a"},
		"https://h/?to=a,b":                 {"https://h/?to=a,b"},
		"invalid":                           {"invalid"},
	} {
		if got := NewSender().SplitRecipients(url); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}

// serveSMTP accepts mail for every address except gone@b.test, until the listener is closed.
func serveSMTP(l net.Listener, received chan<- []byte) {
	for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
		c := textproto.NewConn(conn)
		c.PrintfLine("220 ready")
		for line, err := c.ReadLine(); err == nil; line, err = c.ReadLine() {
			reply := "250 ok"
			switch line {
			case "RCPT TO:<gone@b.test>":
				reply = "550 no such user"
			case "DATA":
				c.PrintfLine("354 continue")
				text, _ := c.ReadDotBytes()
				received <- text
			case "QUIT":
				reply = "221 closing"
			}
			c.PrintfLine("%s", reply)
		}
		c.Close()
	}
}

// Each address has its own result, and gets a message with its own Message-ID.
func TestMailIsSentToEachRecipient(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	received := make(chan []byte, 3)
	go serveSMTP(l, received)

	s := NewSender()
	addresses := []string{"first@b.test", "gone@b.test", "third@b.test"}
	lastID := ""
	urls := s.SplitRecipients("smtp://" + l.Addr().String() + "/?from=me@a.test&to=" + strings.Join(addresses, ","))
	for i, address := range addresses {
		if err := s.Send(t.Context(), urls[i], message); (err != nil) != (address == "gone@b.test") {
			t.Fatalf("%s: %v", address, err)
		} else if err != nil {
			continue
		}
		m, err := mail.ReadMessage(bytes.NewReader(<-received))
		if err != nil {
			t.Fatal(err)
		}
		id := m.Header.Get("Message-ID")
		hasOwnID := strings.HasSuffix(id, "@a.test>") && id != lastID
		if !hasOwnID || m.Header.Get("To") != "<"+address+">" || m.Header.Get("Subject") != message.Title {
			t.Errorf("%s received %v", address, m.Header)
		}
		lastID = id
	}
}

// Versions 0.1 to 0.6 have accepted and stored addresses without a domain.
func TestStoredMailURLsDeliver(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	received := make(chan []byte, 2)
	go serveSMTP(l, received)

	for query, want := range map[string][]string{
		"from=me@a.test&to=root":                  {"<me@a.test> <root@localhost>"},
		"FromAddress=me&ToAddresses=root+alerts":  {"<me@localhost> <root+alerts@localhost>"},
		"from=me&to=root,%20you@b.test":           {"<me@localhost> <root@localhost>", "<me@localhost> <you@b.test>"},
		"from=me@a.test&to=you@b.test&timeout=1m": {"<me@a.test> <you@b.test>"},
	} {
		if err := deliver(t, "smtp://"+l.Addr().String()+"/?"+query); err != nil {
			t.Fatalf("%s: %v", query, err)
		}
		for _, want := range want {
			m, err := mail.ReadMessage(bytes.NewReader(<-received))
			if err != nil {
				t.Fatal(err)
			}
			if got := m.Header.Get("From") + " " + m.Header.Get("To"); got != want {
				t.Errorf("%s: got a message from and to %s, want %s", query, got, want)
			}
		}
	}
}
