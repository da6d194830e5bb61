package admin_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// FuzzGuard: without a token, only the checks of health are served. Programs of this machine get metrics too.
//
//fuzz:strangers
func FuzzGuard(f *testing.F) {
	f.Add("GET", "/metrics", "localhost:3903", "", "", uint8(0), true)
	f.Add("GET", "/metrics", "[::1]:3903", "Basic a", "192.0.2.1", uint8(3), true)
	f.Add("HEAD", "/metrics", "127.0.0.1", "", "", uint8(0), false)
	f.Add("GET", "/livez/../v1/keys/GKA/secret", "pages.example", "bearer wrong", "", uint8(0), true)
	f.Add("DELETE", "/v1/buckets/a%2fb?c", "127.0.0.1:3903", "Bearer for", "", uint8(0), true)
	f.Add("POST", "/v1/session", "node.example", "Bearer code", "", uint8(0), false)
	f.Add("GET", "/readyz", "node.example", "", "", uint8(0), false)
	f.Add("GET", "/v1/login", "node.example", "", "", uint8(0), false)
	f.Add("POST", "/v1/login/password", "node.example", "", "", uint8(0), false)
	w, routes := newCluster(f), http.NewServeMux()
	for _, d := range allRoutes() {
		routes.Handle(d.Pattern(), http.NotFoundHandler())
	}
	f.Fuzz(func(t *testing.T, method, target, host, authorization, via string, header uint8, near bool) {
		u, err := url.ParseRequestURI(target)
		if err != nil {
			return
		}
		w.t = t
		r := httptest.NewRequest("GET", "/", nil)
		r.Method = method
		r.URL = u
		r.RequestURI = target
		r.Host = host
		if near {
			r.RemoteAddr = "127.0.0.1:9"
		}
		r.Header.Set("Authorization", authorization)
		r.Header.Set(forwardingHeaders[int(header)%len(forwardingHeaders)], via)
		rec := w.serve(w.api().WithTokenAuth(), r)
		if rec.Code == http.StatusUnauthorized {
			return
		}
		open := []string{"GET /livez", "GET /readyz", "GET /v1/login", "POST /v1/login", "POST /v1/login/finish",
			"POST /v1/login/password", "POST /v1/login/passkey", "POST /v1/login/passkey/start",
			"POST /v1/invitation/check", "POST /v1/invitation/accept", "POST /v1/session"}
		if near && via == "" && namesThisMachine(host) {
			open = append(open, "GET /metrics", "/") // the last one says that there is no such path
		}
		if _, pattern := routes.Handler(r); rec.Code >= 500 || !slices.Contains(open, pattern) {
			t.Fatalf("%s %q at %q: %d %s", method, target, host, rec.Code, rec.Body)
		}
	})
}

// namesThisMachine reports whether a Host is localhost or a loopback address, with any port.
func namesThisMachine(host string) bool {
	is := func(name string) bool {
		name, _, _ = strings.Cut(strings.Trim(name, "[]"), "%")
		return name == "localhost" || net.ParseIP(name).IsLoopback()
	}
	return is(host) || is(host[:max(0, strings.LastIndex(host, ":"))])
}

// forwardingHeaders lists the headers that show that a request was sent on behalf of another party.
var forwardingHeaders = []string{"Origin", "Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip"}
