package daemon

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/audit"
	"granary/core/s3/cors"
	"granary/core/store/bucket"
	"granary/prod/internal/config"
	"granary/prod/internal/network/inbound"
)

// startConsole starts a --dev store with a console. get reads from its admin API.
func startConsole(t *testing.T) (d *Daemon, get func(path string, out any)) {
	opts := options(t.TempDir())
	opts.Config.Admin.Listen = "127.0.0.1:0"
	d = start(t, opts)
	return d, func(path string, out any) {
		t.Helper()
		resp, body := fromPage(t, overSocket(d), "", "GET", "http://admin/v1/"+path)
		if err := json.Unmarshal([]byte(body), out); err != nil || resp.StatusCode != 200 {
			t.Fatalf("%s: %s", path, body)
		}
	}
}

// fromPage sends a request as a page of an origin does.
func fromPage(t *testing.T, c *http.Client, origin, method, url string) (*http.Response, string) {
	t.Helper()
	r, _ := http.NewRequest(method, url, nil)
	r.Header = http.Header{"Origin": {origin}, "Access-Control-Request-Method": {"PUT"}}
	resp, err := c.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return resp, string(body)
}

// TestConsoleFiles checks that the console's page and assets need no token and carry the content security
// policy.
func TestConsoleFiles(t *testing.T) {
	d, _ := startConsole(t)
	_, page := fromPage(t, http.DefaultClient, "", "GET", d.consoleURLs().URL)
	paths := regexp.MustCompile(`/console/[^"]+`).FindAllString(page, -1)
	for _, path := range append(paths, "/") {
		resp, _ := fromPage(t, http.DefaultClient, "", "GET", d.consoleURLs().URL+path)
		if len(paths) == 0 || resp.StatusCode != 200 || !strings.HasPrefix(
			resp.Header.Get("Content-Security-Policy"), "default-src 'none'; script-src 'self';") {
			t.Errorf("%s of %q: %s %v", path, paths, resp.Status, resp.Header)
		}
	}
}

// TestConsoleObjects checks that only the console bypasses a bucket's CORS rules, and only with presigned
// URLs, which have the permissions of their access key. The console's listener serves no objects.
func TestConsoleObjects(t *testing.T) {
	d, get := startConsole(t)
	stranger, err := d.node.Identities().CreateKey(t.Context(), "stranger", false)
	if err != nil {
		t.Fatal(err)
	}
	var own, other accessapi.ExpiringURL
	get("buckets/demo/presign?op=put&object=a%2B%20%3Fb&key="+d.DevCredentials().KeyID, &own)
	get("buckets/demo/presign?op=put&object=a&key="+string(stranger.ID), &other)
	at := d.consoleURLs()
	for _, c := range []struct {
		origin, method, url string
		status              int
		allowed             string
	}{
		{origin: at.URL, method: "OPTIONS", url: own.URL, status: 200, allowed: at.URL},
		{origin: at.URL, method: "PUT", url: own.URL, status: 200, allowed: at.URL},
		{origin: "http://pages.example", method: "OPTIONS", url: own.URL, status: 403},
		{origin: "null", method: "PUT", url: own.URL, status: 200},
		{origin: at.URL, method: "OPTIONS", url: at.S3 + "/demo/a", status: 403},
		{origin: at.URL, method: "GET", url: at.URL + "/demo/a", status: 401},
		{origin: at.URL, method: "DELETE", url: own.URL, status: 403, allowed: at.URL},
		{origin: at.URL, method: "PUT", url: other.URL, status: 403, allowed: at.URL},
	} {
		resp, body := fromPage(t, http.DefaultClient, c.origin, c.method, c.url)
		if resp.StatusCode != c.status || resp.Header.Get("Access-Control-Allow-Origin") != c.allowed {
			t.Errorf("%+v: %s %v %s", c, resp.Status, resp.Header, body)
		}
	}
	var refused []audit.DeniedRequest
	if get("denied-requests", &refused); len(refused) != 5 || refused[0].Error != "AccessDenied" {
		t.Errorf("refusals: %+v", refused)
	}
}

// TestBucketSearch checks the pagination of the bucket list and its filters by text and by access key.
func TestBucketSearch(t *testing.T) {
	d, get := startConsole(t)
	key, err := d.node.Identities().CreateKey(t.Context(), "owner", false)
	for i := 0; i < 27 && err == nil; i++ {
		_, err = d.node.Buckets().Create(t.Context(), fmt.Sprintf("b%02d", i), key.ID)
	}
	if err != nil {
		t.Fatal(err)
	}
	for query, want := range map[string]string{
		"":                                 "25 b00 b25",
		"cursor=b25":                       "3 b25 ",
		"text=6":                           "3 b06 ",
		"key=" + d.DevCredentials().KeyID:  "1 demo ",
		"cursor=b02&key=" + string(key.ID): "25 b02 ",
	} {
		var p bucketapi.BucketPage
		get("bucket-search?"+query, &p)
		if got := fmt.Sprint(len(p.Buckets), " ", p.Buckets[0].Name, " ", p.Next); got != want {
			t.Errorf("%s: count, first and next are %q, want %q", query, got, want)
		}
	}
}

// TestAutomaticAdminAddress checks that a node without admin.listen serves the console on loopback, also if the
// conventional port is in use, and that it leaves that port to others if its S3 port is unusual.
func TestAutomaticAdminAddress(t *testing.T) {
	c := config.Default()
	if got := adminAddresses(c); len(got) != 2 || got[0] != "127.0.0.1:3903" {
		t.Errorf("by default: %v", got)
	}
	if taken, err := net.Listen("tcp", "127.0.0.1:3903"); err == nil { // otherwise another program has the port
		defer taken.Close()
	}
	d := start(t, options(t.TempDir()))
	l := &listeners{log: d.listeners.log, meter: d.listeners.meter, bySetting: map[string]*inbound.Listener{}}
	if err := l.listenAdmin(c); err != nil {
		t.Fatal(err)
	}
	defer l.close()
	for _, addr := range []string{l.admin.Addr().String(), d.AdminAddr()} {
		if !config.IsLoopback(addr) {
			t.Errorf("the console listens at %q", addr)
		}
	}
	c.S3.Listen = "127.0.0.1:3910"
	if got := adminAddresses(c); len(got) != 1 || got[0] != "127.0.0.1:0" {
		t.Errorf("with another S3 port: %v", got)
	}
	if c.Admin.Listen = ""; adminAddresses(c) != nil {
		t.Error("an empty admin.listen does not disable the listener")
	}
}

// startPresigning starts a node. send has it presign a request, sends that from the console's origin, and checks the
// status.
func startPresigning(t *testing.T) (_ *Daemon, send func(status int, query, body string) (http.Header, string)) {
	d, get := startConsole(t)
	return d, func(status int, query, body string) (http.Header, string) {
		t.Helper()
		var signed accessapi.PresignedRequest
		get("buckets/demo/presign?key="+d.DevCredentials().KeyID+"&"+query, &signed)
		r, _ := http.NewRequest(signed.Method, signed.URL, strings.NewReader(body))
		for name, value := range signed.Headers {
			r.Header.Set(name, value)
		}
		r.Header.Set("Origin", "http://"+d.AdminAddr())
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != status {
			t.Fatalf("%s: %s %s, want %d", query, resp.Status, text, status)
		}
		return resp.Header, string(text)
	}
}

// TestConsoleUploads checks what the console's upload queue relies on: conditions, the repetition of a completion,
// the headers that its scripts may read, and the file's date, which also survives a move.
func TestConsoleUploads(t *testing.T) {
	d, send := startPresigning(t)
	b, err := d.node.Buckets().ByName(t.Context(), DevBucket)
	rules := cors.Rules{{Origins: []string{"*"}, Methods: []string{"HEAD"}, Expose: []string{"x-other"}}}
	if err != nil || d.node.Buckets().SetCORS(t.Context(), b, rules) != nil {
		t.Fatal("cannot set the CORS rules", err)
	}
	expectDate := func(object, want string) {
		t.Helper()
		header, _ := send(200, "op=head&object="+object, "")
		exposed := header.Get("Access-Control-Expose-Headers")
		if header.Get("X-Amz-Meta-Mtime") != want || !strings.HasPrefix(exposed, "etag, x-amz-meta-mtime") {
			t.Errorf("%s: %v, want the date %s", object, header, want)
		}
	}
	startUpload := func() (query, completion string) {
		_, text := send(200, "op=start-upload&object=a&mtime=1560600000.25", "")
		var started struct{ UploadId string }
		if err := xml.Unmarshal([]byte(text), &started); err != nil {
			t.Fatal(err)
		}
		query = "&object=a&upload_id=" + url.QueryEscape(started.UploadId)
		header, _ := send(200, "op=upload-part&part=1"+query, "in parts")
		return query, "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>" + header.Get("Etag") +
			"</ETag></Part></CompleteMultipartUpload>"
	}

	first, _ := send(200, "op=upload&object=a&mtime=-1.5", "whole")
	expectDate("a", "-1.5")

	upload, completion := startUpload()
	send(412, "op=complete-upload"+upload, completion)
	for range 2 {
		send(200, "op=complete-upload&replace="+url.QueryEscape(first.Get("Etag"))+upload, completion)
	}

	upload, _ = startUpload()
	send(204, "op=abort-upload"+upload, "")
	send(404, "op=upload-part&part=2"+upload, "late")

	send(200, "op=move&object=b&source=a", "")
	expectDate("b", "1560600000.25")
}

// TestConsoleVersions sends the presigned requests for versions and batches to the S3 endpoint.
func TestConsoleVersions(t *testing.T) {
	d, send := startPresigning(t)
	b, err := d.node.Buckets().ByName(t.Context(), DevBucket)
	if err != nil || d.node.Buckets().SetVersioning(t.Context(), b, bucket.Versioned) != nil {
		t.Fatal("cannot enable versioning", err)
	}
	const object = "object=f/a%2B%20%3Fb"
	header, _ := send(200, "op=put&"+object, "first")
	send(200, "op=put&"+object, "second")
	send(200, "op=restore&"+object+"&version="+header.Get("X-Amz-Version-Id"), "")
	if header, text := send(200, "op=image&"+object, ""); text != "first" || header.Get("Content-Type") != "image/png" {
		t.Errorf("the restored object: %q %v", text, header)
	}
	header, _ = send(200, "op=pdf&"+object, "")
	if header.Get("Content-Type") != "application/pdf" || header.Get("X-Content-Type-Options") != "nosniff" ||
		header.Get("Content-Disposition") != `inline; filename="a+ ?b"` {
		t.Errorf("the object as a PDF: %v", header)
	}

	// The console reads these two from the version, since a copy does not inherit them.
	send(200, "op=put&object=page", "old")
	header, _ = send(200, "op=head&object=page", "")
	send(200, "op=restore&object=page&storage_class=GLACIER&redirect=/a%2Bb%20c&version="+
		header.Get("X-Amz-Version-Id"), "")
	header, _ = send(200, "op=head&object=page", "")
	for name, want := range map[string]string{
		"x-amz-storage-class":             "GLACIER",
		"x-amz-website-redirect-location": "/a+b c",
	} {
		if header.Get(name) != want || !strings.Contains(header.Get("Access-Control-Expose-Headers"), name) {
			t.Errorf("the console cannot read %s: %s in %v", name, want, header)
		}
	}

	batch := "<Delete><Object><Key>f/a+ ?b</Key></Object></Delete>"
	sum := sha256.Sum256([]byte(batch))
	query := "op=delete-many&sha256=" + url.QueryEscape(base64.StdEncoding.EncodeToString(sum[:]))
	send(400, query, strings.Replace(batch, "f/", "g/", 1))
	send(200, query, batch)
	if _, text := send(200, "op=versions&object=f/", ""); strings.Count(text, "<Version>") != 3 ||
		strings.Count(text, "<DeleteMarker>") != 1 {
		t.Errorf("want three versions and a delete marker: %s", text)
	}
}
