package integration

import (
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/lib/golden"
	"granary/core/store/bucket"
	"granary/core/store/table"
	"granary/sim/sched"
)

// versionsTranscript writes down requests about versions, with what the answers say of them.
type versionsTranscript struct {
	*client
	b   strings.Builder
	ids []string // in the order in which they were seen
}

var (
	versionID = regexp.MustCompile(`Version-?Id(?:: |>)([A-Za-z0-9_-]{22})`)
	volatile  = regexp.MustCompile(`<(LastModified|RequestId|HostId|ID|DisplayName)>[^<]*</[A-Za-z]*>`)
)

// ask sends a request, in which {n} stands for the n-th id, and writes the answer down.
func (v *versionsTranscript) ask(method, target, body string, header ...string) {
	v.t.Helper()
	expand := func(s string) string {
		for i, id := range v.ids {
			s = strings.ReplaceAll(s, fmt.Sprintf("{%d}", i), id)
		}
		return s
	}
	for i := range header {
		header[i] = expand(header[i])
	}
	body = expand(body)
	sum := md5.Sum([]byte(body))
	header = append(header, "Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
	a := v.do(method, expand(target), []byte(body), header...)
	var lines []string
	for name, values := range a.Header() {
		if strings.Contains(name, "Version-Id") || strings.Contains(name, "Object-Lock") ||
			name == "X-Amz-Delete-Marker" || name == "Allow" {
			lines = append(lines, name+": "+values[0])
		}
	}
	slices.Sort(lines)
	text := fmt.Sprintf("> %s %s %s\n%d\n%s\n%s\n\n", method, target, body, a.Code, strings.Join(lines, "\n"),
		strings.ReplaceAll(volatile.ReplaceAllString(a.Body.String(), ""), "><", ">\n<"))
	for _, found := range versionID.FindAllStringSubmatch(text, -1) {
		if !slices.Contains(v.ids, found[1]) {
			v.ids = append(v.ids, found[1])
		}
	}
	for i, id := range v.ids {
		text = strings.ReplaceAll(text, id, fmt.Sprintf("{%d}", i))
	}
	v.b.WriteString(text)
	v.w.mustRun(v.t, time.Second)
}

// TestVersioningResponses compares the S3 responses for versioning with testdata/versions.txt.
func TestVersioningResponses(t *testing.T) {
	_, c := newBucket(t, 8)
	v := &versionsTranscript{client: c}
	const k, versioning = "/photos/cat", "/photos?versioning"
	status := func(s string) string {
		return "<VersioningConfiguration><Status>" + s + "</Status></VersioningConfiguration>"
	}
	v.ask("PUT", k, "from before")
	v.ask("GET", versioning, "")
	v.ask("PUT", versioning, "<VersioningConfiguration><Status>Enabled</Status>"+
		"<MfaDelete>Enabled</MfaDelete></VersioningConfiguration>")
	v.ask("PUT", versioning, status("On"))
	v.ask("PUT", versioning, status("Enabled"))
	v.ask("GET", versioning, "")
	v.ask("HEAD", k, "")
	v.ask("PUT", k, "one")
	v.ask("PUT", k, "two")
	v.ask("GET", k, "")
	v.ask("GET", k+"?versionId={0}", "")
	v.ask("GET", k+"?versionId=null", "")
	v.ask("GET", k+"?versionId=x", "")
	v.ask("GET", k+"?versionId=", "")
	v.ask("DELETE", k, "")
	v.ask("GET", k, "")
	v.ask("GET", k+"?versionId={2}", "")
	v.ask("HEAD", k+"?versionId={2}", "")
	v.ask("GET", "/photos?versions", "")
	v.ask("GET", "/photos?versions&max-keys=2", "")
	v.ask("GET", "/photos?versions&max-keys=2&key-marker=cat&version-id-marker={1}", "")
	v.ask("GET", "/photos?list-type=2", "")
	v.ask("DELETE", "/photos", "")
	v.ask("DELETE", k+"?versionId={2}", "")
	v.ask("GET", k, "")
	v.ask("PUT", k, "", "X-Amz-Copy-Source", "photos/cat?versionId={0}")
	v.ask("GET", k+"?attributes&versionId={0}", "", "X-Amz-Object-Attributes", "ObjectSize")
	v.ask("DELETE", k+"?versionId={0}", "", "If-Match", "*")
	v.ask("POST", "/photos?delete", "<Delete><Object><Key>dog</Key></Object><Object><Key>cat</Key>"+
		"<VersionId>{0}</VersionId></Object><Object><Key>cat</Key><VersionId>x</VersionId></Object></Delete>")
	v.ask("PUT", versioning, status("Suspended"))
	v.ask("PUT", k, "suspended")
	v.ask("DELETE", k, "")
	v.ask("GET", "/photos?versions", "")
	golden.Check(t, "testdata/versions.txt", v.b.String())
}

// TestVersionIDFromStaleNode: a node that has not yet learned that versioning is enabled still returns the id
// of the version that its write created.
func TestVersionIDFromStaleNode(t *testing.T) {
	w, c := newBucket(t, 9)
	w.mustRun(t, 5*time.Second)
	stale := w.Machines[2]
	c.ok(w.Net.Model().Isolate(stale.Name))
	m, photos := w.Machines[0], w.bucketOf(t, "photos")
	m.Env.Go("enable", func() { _ = m.Node.Buckets().SetVersioning(m.Env.Background(), photos, bucket.Versioned) })
	w.mustRun(t, 2*time.Second)
	c.ok(w.Net.Model().EndIsolation(stale.Name))
	c.at = 2
	put := c.expect(200, "PUT", "/photos/cat", []byte("meow")).Header().Get("X-Amz-Version-Id")
	c.at = 0
	got := c.expect(200, "GET", "/photos/cat", nil).Header().Get("X-Amz-Version-Id")
	if put != got || got == "" {
		t.Errorf("the PUT returned version id %q, a GET %q", put, got)
	}
}

// A replica is cut off while versioning is enabled, and then receives a write, which fails.
func TestFailedWriteKeepsNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: enabling ignores unreachable nodes") {
		for _, method := range []string{"PUT", "DELETE"} {
			w, c := newBucket(t, 9, mutant)
			c.expect(200, "PUT", "/photos/cat", []byte("old"))
			w.mustRun(t, 5*time.Second)
			w.Machines[2].Node.Tables().StoreLocallyFirstForTest()
			c.ok(w.Net.Model().Isolate(w.Machines[2].Name))
			c.ok(w.SetVersioning("photos", bucket.Versioned))
			c.from(2).expect(503, method, "/photos/cat", nil)
			c.expect(200, "PUT", "/photos/cat", []byte("new"))

			c.ok(w.Net.Model().EndIsolation(w.Machines[2].Name))
			w.mustRun(t, time.Minute)
			got := c.from(2).do("GET", "/photos/cat?versionId=null", nil).Body.String()
			if (got == "old") != (mutant == "") {
				t.Errorf("mutant %q: after a failed %s, the null version is %q", mutant, method, got)
			}
		}
	}
}

// A node that was cut off while versioning was enabled does not take the current version for the null version.
func TestNullVersionFromStaleNode(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: enabling ignores unreachable nodes") {
		w, c := newBucket(t, 9, mutant)
		c.expect(200, "PUT", "/photos/cat", []byte("old"))
		w.mustRun(t, 5*time.Second)
		c.ok(w.Net.Model().Isolate(w.Machines[2].Name))
		c.ok(w.SetVersioning("photos", bucket.Versioned))
		c.expect(200, "PUT", "/photos/cat", []byte("new"))
		c.ok(w.Net.Model().EndIsolation(w.Machines[2].Name))
		got := c.from(2).do("GET", "/photos/cat?versionId=null", nil).Body.String()
		if (got == "old") != (mutant == "") {
			t.Errorf("mutant %q: the null version is %q", mutant, got)
		}
	}
}

// Enabling versioning waits for one lease if a node is offline, even if it is repeated, and otherwise not at all.
func TestEnablingVersioningLatency(t *testing.T) {
	w, c := newBucket(t, 9)
	expectWait := func(want time.Duration) {
		start := w.Sched.Now()
		c.expect(200, "PUT", "/photos?versioning",
			[]byte("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"))
		if took := w.Sched.Now() - start; took < want || took > want+time.Second {
			t.Errorf("the request took %v, want a wait of %v", took, want)
		}
	}
	w.mustRun(t, 5*time.Second)
	expectWait(0)
	w.Kill(w.Machines[2])
	expectWait(table.LeaseDuration)
}

// While an admin request waits for an offline node, other edits of the bucket proceed. It waits even if the bucket
// already reads as versioned, because the request that enabled versioning may have been interrupted.
func TestVersioningWaitsOutsideEditLock(t *testing.T) {
	w, c := newBucket(t, 9)
	w.Kill(w.Machines[2])
	w.mustRun(t, 15*time.Second)
	for _, step := range []struct{ setting, body string }{
		{"versioning", `{"enabled":true}`}, {"object-lock", `{"confirm":true}`},
	} {
		resp, isDone := httptest.NewRecorder(), false
		req := httptest.NewRequest("PUT", "/v1/buckets/photos/"+step.setting, strings.NewReader(step.body))
		w.Env.Go("enable", func() { isDone = w.ServeAdminForTest(w.Env.Background(), w.Machines[0], resp, req) == nil })
		w.mustRun(t, 2*time.Second)

		code, body := sendAdminRequest(t, w, 1, "POST", "/v1/buckets/photos/tags", `{"set":{"a":"b"}}`, nil)
		w.mustRun(t, 2*time.Second)
		if code != 200 || isDone {
			t.Errorf("%s: done %v after a concurrent edit, which returned %d %s", step.setting, isDone, code, body)
		}
		c.ok(w.Sched.RunUntil(table.LeaseDuration, func() bool { return isDone }))
		if resp.Code != 200 {
			t.Errorf("%s: %d %s", step.setting, resp.Code, resp.Body)
		}
	}
}
