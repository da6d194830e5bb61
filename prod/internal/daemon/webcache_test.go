package daemon

import (
	"cmp"
	"context"
	"crypto/md5"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/core/s3/cors"
	"granary/core/s3/policy"
	"granary/core/s3/website"
)

const (
	allowedOrigin    = "https://app.example"
	pageCacheControl = "max-age=3600"
)

// webPage is a URL of a website, and its response to a plain GET.
type webPage struct {
	site, path string
	status     int
	location   string
	body       string // empty for a redirect or a default error page
	compressed string // the precompressed variant, if one is served; its content does not matter
}

// The variant is shorter than its original, so that a range can be satisfiable for only one of them.
var webPages = []webPage{
	{site: "custom", path: "/plain.js", status: 200, body: "a script without a variant"},
	{site: "custom", path: "/both.js", status: 200, body: "a script with a variant", compressed: "small"},
	{site: "custom", path: "/docs/", status: 200, body: "the index of a folder", compressed: "short"},
	{site: "custom", path: "/docs", status: 302, location: "/docs/"},
	{site: "custom", path: "/old/both.js", status: 301, location: "/both.js"},
	{site: "custom", path: "/moved.js", status: 301, location: "/plain.js"},
	{site: "custom", path: "/moved-both.js", status: 301, location: "/both.js"},
	{site: "custom", path: "/private.js", status: 403, body: "the error document"},
	{site: "custom", path: "/missing.js", status: 404, body: "the error document"},
	{site: "default", path: "/private.js", status: 403},
	{site: "default", path: "/missing.js", status: 404},
}

// publishWebPages creates a website with an error document, and one with the default error pages.
func publishWebPages(t *testing.T, d *Daemon) {
	objects := map[string]string{
		"error.html":       "the error document",
		"moved.js":         "",
		"moved-both.js":    "",
		"moved-both.js.gz": "?",
		"private.js":       "secret",
		"private.js.gz":    "secret",
		"missing.js.gz":    "?",
	}
	redirects := map[string]string{"moved.js": "/plain.js", "moved-both.js": "/both.js"}
	for _, p := range webPages[:3] {
		key := strings.Replace(p.path[1:], "/", "/index.html", 1)
		objects[key] = p.body
		if p.compressed != "" {
			objects[key+".gz"] = p.compressed
		}
	}

	buckets, client := d.node.Buckets(), s3Client(t, d)
	for site, errorDocument := range map[string]string{"custom": "error.html", "default": ""} {
		err := client.MakeBucket(t.Context(), site, minio.MakeBucketOptions{})
		for _, key := range slices.Sorted(maps.Keys(objects)) { // originals before their variants
			content := objects[key]
			o := minio.PutObjectOptions{
				ContentType:             "text/javascript",
				CacheControl:            pageCacheControl,
				WebsiteRedirectLocation: redirects[key],
			}
			if strings.HasSuffix(key, ".gz") {
				o.ContentType, o.CacheControl = "application/gzip", "no-store"
			}
			_, putErr := client.PutObject(t.Context(), site, key, strings.NewReader(content), int64(len(content)), o)
			err = cmp.Or(err, putErr)
		}

		b, findErr := buckets.ByName(t.Context(), site)
		public := policy.ParseOrDenyAll(site, `{"Statement":[
			{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"*"},
			{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"*/private.js"}]}`)
		err = cmp.Or(err, findErr, buckets.SetPolicy(t.Context(), b, public),
			buckets.SetCORS(t.Context(), b, cors.Rules{{
				Origins: []string{allowedOrigin},
				Methods: []string{"GET", "HEAD", "POST"},
			}}),
			buckets.SetWebsite(t.Context(), b, &website.Config{
				Index: "index.html",
				Error: errorDocument,
				Rules: []website.Rule{{Prefix: "old/", NewPrefix: new(string)}},
			}))
		if err != nil {
			t.Fatal(err)
		}
	}
}

// webCondition is a conditional header. In its value, ETAG and DATE stand for the validators of the selected
// representation, and OTHER for the ETag of the page's other one.
type webCondition struct {
	header, value string
	status        int  // the status if the condition fails
	ignoresRange  bool // the Range header does not apply
}

const longAgo = "Sat, 01 Jan 2000 00:00:00 GMT"

// Source: RFC 9110, section 13.1.
var webConditions = []webCondition{
	{},
	{header: "If-Match", value: "ETAG"},
	{header: "If-Match", value: "OTHER", status: 412},
	{header: "If-Unmodified-Since", value: "DATE"},
	{header: "If-Unmodified-Since", value: longAgo, status: 412},
	{header: "If-None-Match", value: "W/ETAG", status: 304},
	{header: "If-None-Match", value: "*", status: 304},
	{header: "If-None-Match", value: "OTHER"},
	{header: "If-Modified-Since", value: "DATE", status: 304},
	{header: "If-Modified-Since", value: longAgo},
	{header: "If-Range", value: "ETAG"},
	{header: "If-Range", value: "OTHER", ignoresRange: true},
}

// webVisit is one request for a page.
type webVisit struct {
	webPage
	method, encoding, origin string
	from                     int // the start of an open range, or -1 for none
	condition                webCondition
}

func enumerateWebVisits() (all []webVisit) {
	for _, page := range webPages {
		for _, origin := range []string{"", allowedOrigin, "https://other.example"} {
			all = append(all, webVisit{webPage: page, method: "POST", origin: origin, from: -1})
			for _, encoding := range []string{"identity", "gzip"} {
				for _, condition := range webConditions {
					for _, from := range []int{-1, 2, 10, 100} {
						all = append(all, webVisit{page, "GET", encoding, origin, from, condition})
					}
					all = append(all, webVisit{page, "HEAD", encoding, origin, 2, condition})
				}
			}
		}
	}
	return all
}

// representations returns the content that the request selects, and the one that it does not.
func (v webVisit) representations() (selected, other string) {
	if v.encoding == "gzip" && v.compressed != "" {
		return v.compressed, v.body
	}
	return v.body, cmp.Or(v.compressed, "something else")
}

func etagOf(content string) string { return fmt.Sprintf(`"%x"`, md5.Sum([]byte(content))) }

// expectedStatus follows RFC 9110: a redirect or an error takes precedence over conditions (section 13.2.1), conditions
// over the range (13.2.2), and only GET has ranges (14.2).
func (v webVisit) expectedStatus() int {
	selected, _ := v.representations()
	switch {
	case v.method == "POST":
		return 405
	case v.status != 200:
		return v.status
	case v.condition.status != 0:
		return v.condition.status
	case v.from < 0 || v.condition.ignoresRange || v.method != "GET":
		return 200
	case v.from >= len(selected):
		return 416
	}
	return 206
}

// expectedHeaders returns the headers that the response must have, with "" for those that it must not have.
func (v webVisit) expectedHeaders(status int, modified string) map[string]string {
	selected, _ := v.representations()
	want := map[string]string{
		"Access-Control-Allow-Origin": "",
		"Content-Encoding":            "",
		"Content-Range":               "",
		"Etag":                        "",
		"Last-Modified":               "",
		"Vary":                        "Origin",
	}
	if v.origin == allowedOrigin { // Fetch standard, "CORS check"
		want["Access-Control-Allow-Origin"] = allowedOrigin
	}
	if v.compressed != "" && status != 405 { // RFC 9111, section 4.1
		want["Vary"] = "Origin, Accept-Encoding"
	}

	// A 206 or a 304 repeats the validators and the freshness of the 200 (RFC 9110, sections 15.3.7 and 15.4.5).
	if status == 200 || status == 206 || status == 304 {
		want["Etag"] = etagOf(selected)
		want["Last-Modified"] = modified
		want["Cache-Control"] = pageCacheControl
	}
	if status == 200 || status == 206 {
		want["Content-Type"], want["Content-Length"] = "text/javascript", fmt.Sprint(len(selected))
		if selected == v.compressed {
			want["Content-Encoding"] = "gzip"
		}
	}

	switch status {
	case 206:
		want["Content-Range"] = fmt.Sprintf("bytes %d-%d/%d", v.from, len(selected)-1, len(selected))
		want["Content-Length"] = fmt.Sprint(len(selected) - v.from)
	case 301, 302:
		want["Location"] = v.location
	case 403, 404:
		want["Accept-Ranges"] = ""
	case 405:
		want["Allow"] = "GET, HEAD, OPTIONS"
	case 416:
		want["Content-Range"] = fmt.Sprintf("bytes */%d", len(selected))
	}
	return want
}

// send sends the request to an address. modified is the date for its condition.
func (v webVisit) send(t *testing.T, transport *http.Transport, addr, modified string) (*http.Response, string) {
	r, _ := http.NewRequestWithContext(t.Context(), v.method, "http://"+addr+v.path, nil)
	r.Host = v.site
	selected, other := v.representations()
	condition := strings.NewReplacer("ETAG", etagOf(selected), "OTHER", etagOf(other), "DATE", modified)
	for name, value := range map[string]string{
		"Accept-Encoding":  v.encoding,
		"Origin":           v.origin,
		v.condition.header: condition.Replace(v.condition.value),
	} {
		if value != "" {
			r.Header.Set(name, value)
		}
	}
	if v.from >= 0 {
		r.Header.Set("Range", fmt.Sprintf("bytes=%d-", v.from))
	}

	resp, err := transport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(body)
}

// findProblems compares a response with the expected one.
func (v webVisit) findProblems(resp *http.Response, body, modified string, cached bool) (problems []string) {
	status := v.expectedStatus()
	if resp.StatusCode != status {
		return []string{fmt.Sprintf("status %d, want %d", resp.StatusCode, status)}
	}
	if cached && (status == 412 || status == 416) { // nginx writes these itself
		return nil
	}

	for name, want := range v.expectedHeaders(status, modified) {
		if got := resp.Header[name]; !slices.Equal(got, []string{want}) && (got != nil || want != "") {
			problems = append(problems, fmt.Sprintf("%s is %q, want %q", name, got, want))
		}
	}

	want, _ := v.representations()
	if status == 206 {
		want = want[v.from:]
	}
	hasContent := status == 200 || status == 206 || (status == v.status && v.body != "")
	if v.method == "GET" && hasContent && body != want {
		problems = append(problems, fmt.Sprintf("the body is %q, want %q", body, want))
	}
	return problems
}

// startCachingProxy runs nginx in front of the websites, and returns its address. It also stores redirects and errors,
// as RFC 9111 lets a cache do.
func startCachingProxy(t *testing.T, d *Daemon) string {
	if _, err := exec.LookPath("nginx"); err != nil {
		t.Skip("nginx is not installed")
	}
	addr := net.JoinHostPort(proxyAddress(t, d))
	configuration := nginxPreamble + fmt.Sprintf(`proxy_cache_path cache keys_zone=pages:1m;
		server { listen %s; location / {
			proxy_pass http://%s; proxy_http_version 1.1; proxy_set_header Host $host;
			proxy_cache pages; proxy_cache_key $host$request_uri; proxy_cache_valid 301 302 403 404 1h;
			add_header X-Cache $upstream_cache_status always;
		} } }`, addr, d.listeners.web.Addr())
	runProxy(t, d, "nginx", nginxArgs, configuration, func(ctx context.Context) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return addr
}

// TestWebsitesFollowHTTP requests a page of each status with every combination of content coding, range, condition and
// origin. Through a cache, most responses are reused from other requests, which shows whether Vary is sufficient.
func TestWebsitesFollowHTTP(t *testing.T) {
	opts := options(t.TempDir())
	opts.Config.Web.Listen = "127.0.0.1:0"
	d := start(t, opts)
	publishWebPages(t, d)
	transport := &http.Transport{DisableCompression: true}
	defer transport.CloseIdleConnections()
	direct := d.listeners.web.Addr().String()

	dates := map[[2]string]string{} // by path and content coding
	for _, v := range enumerateWebVisits() {
		if v.method == "GET" && v.condition.header == "" && v.from < 0 {
			resp, _ := v.send(t, transport, direct, "")
			dates[[2]string{v.path, v.encoding}] = cmp.Or(resp.Header.Get("Last-Modified"),
				time.Now().UTC().Format(http.TimeFormat))
		}
	}

	visitAll := func(t *testing.T, addr string, cached bool) {
		failures, hits := 0, map[int]bool{}
		for _, v := range enumerateWebVisits() {
			if cached && v.method == "HEAD" {
				v.from = -1 // nginx itself applies a range to HEAD
			}
			modified := dates[[2]string{v.path, v.encoding}]
			resp, body := v.send(t, transport, addr, modified)
			hits[resp.StatusCode] = hits[resp.StatusCode] || resp.Header.Get("X-Cache") == "HIT"
			if problems := v.findProblems(resp, body, modified, cached); len(problems) > 0 {
				t.Errorf("%s %s%s with %v: %s", v.method, v.site, v.path, resp.Request.Header, problems)
				failures++
			}
			if failures == 20 {
				t.FailNow()
			}
		}
		for _, status := range []int{200, 206, 301, 302, 304, 403, 404} {
			if hits[status] != cached {
				t.Errorf("status %d came from the cache: %v", status, hits[status])
			}
		}
	}
	t.Run("direct", func(t *testing.T) { visitAll(t, direct, false) })
	t.Run("nginx", func(t *testing.T) { visitAll(t, startCachingProxy(t, d), true) })
}

// Nothing listens at a name under localhost if the listener has another address.
func TestWebURLIsServed(t *testing.T) {
	for listen, want := range map[string]string{
		"127.0.0.1:3902": "http://BUCKET.web.localhost:3902/",
		"0.0.0.0:3902":   "http://BUCKET.web.localhost:3902/",
		"192.0.2.1:80":   "http://BUCKET/",
	} {
		addr := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(listen))
		d := &Daemon{opts: options(t.TempDir())}
		d.listeners = &listeners{web: addressOnlyListener{addr: addr}}
		if got := d.WebURL(); got != want {
			t.Errorf("at %s: %s, want %s", listen, got, want)
		}
	}
}

type addressOnlyListener struct {
	net.Listener
	addr net.Addr
}

func (l addressOnlyListener) Addr() net.Addr { return l.addr }
