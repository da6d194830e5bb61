package integration

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/route"
	"granary/core/cluster/membership"
	"granary/core/lib/hlc"
	"granary/core/node"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/sched"
	"granary/sim/world"
)

// linkGuest uses a share link at the node of its client.
type linkGuest struct {
	*client
	link                     peopleapi.ShareLink
	address, password, proof string
	mtime                    string // of the files to upload
}

// guestSignature is the response of the share endpoint.
type guestSignature struct {
	URL, Proof string
	Fields     [][2]string
}

// tripLinkRequest returns the request for a link to the folder photos/trip, with further JSON fields.
func tripLinkRequest(fields string) string {
	return `{"bucket":"photos","prefix":"trip/","valid_seconds":3600` + fields + `}`
}

func newLinkGuest(c *client, fields string) linkGuest {
	c.t.Helper()
	link := answerOf[peopleapi.ShareLink](c, "POST", "/v1/share-links", tripLinkRequest(fields))
	return linkGuest{client: c, link: link, address: "192.0.2.1"}
}

func (g linkGuest) atNode(i int) linkGuest {
	g.client = g.from(i)
	return g
}

// serve sends a request from a task outside the cluster. The status is 0 if the node does not respond.
func (g linkGuest) serve(ctx context.Context, r *http.Request) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	r.RemoteAddr = g.address + ":1234"
	if g.w.RunOn(ctx, g.w.Machines[g.at], func(ctx context.Context, _ *node.Node) error {
		_, handler, _ := g.w.ServeS3(g.at)
		handler.ServeHTTP(response, r.WithContext(ctx))
		return nil
	}) != nil {
		response.Code = 0
	}
	return response
}

func (g linkGuest) expectStatus(status int, r *http.Request) (response *httptest.ResponseRecorder) {
	g.t.Helper()
	g.ok(g.w.Do(time.Minute, func(ctx context.Context) error {
		response = g.serve(ctx, r)
		return nil
	}))
	if response.Code != status {
		g.t.Fatalf("%s %s: status %d, want %d: %s", r.Method, r.URL, response.Code, status, response.Body)
	}
	return response
}

func (g linkGuest) sign(status int, op, path string) (out guestSignature) {
	g.t.Helper()
	body, _ := json.Marshal(map[string]string{
		"op":       op,
		"path":     path,
		"password": g.password,
		"proof":    g.proof,
		"mtime":    g.mtime,
	})
	r := httptest.NewRequest("POST", "/.share", bytes.NewReader(body))
	_, code, _ := strings.Cut(g.link.URL, "#")
	r.Header.Set("Authorization", "Bearer "+code)
	text := g.expectStatus(status, r).Body.Bytes()
	if status != 200 && regexp.MustCompile(`photos|trip|proof`).Match(text) {
		g.t.Errorf("the refusal of %s reveals %s", op, text)
	}
	g.ok(json.Unmarshal(text, &out))
	return out
}

// readRow returns the stored link, with the secret that guests never get.
func (g linkGuest) readRow() (k identity.Key) {
	g.t.Helper()
	g.ok(g.w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, _ bucket.Bucket) (err error) {
		k, err = s.Identities().Key(ctx, identity.KeyID(g.link.ID))
		return err
	}))
	return k
}

// signGet returns a signed GET request.
func (g linkGuest) signGet(op, path string) *http.Request {
	g.t.Helper()
	return httptest.NewRequest("GET", g.sign(200, op, path).URL, nil)
}

func (s guestSignature) uploadRequest(content []byte) *http.Request {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for _, f := range s.Fields {
		form.WriteField(f[0], f[1])
	}
	file, _ := form.CreateFormFile("file", "ignored")
	file.Write(content)
	form.Close()
	r := httptest.NewRequest("POST", s.URL, &body)
	r.Header.Set("Content-Type", form.FormDataContentType())
	return r
}

// readTripFolder returns the contents of the files in photos/trip by name.
func (c *client) readTripFolder() map[string]string {
	files, listing := map[string]string{}, c.do("GET", "/photos?list-type=2", nil).Body.String()
	for _, key := range regexp.MustCompile(`<Key>trip/(.*?)</Key>`).FindAllStringSubmatch(listing, -1) {
		files[key[1]] = c.do("GET", "/photos/trip/"+url.PathEscape(key[1]), nil).Body.String()
	}
	return files
}

// restoreIntoNewCluster restores a backup of the configuration in a cluster whose clocks are a minute ahead.
func restoreIntoNewCluster(c *client) *client {
	c.t.Helper()
	b := answerOf[backupapi.Backup](c, "GET", "/v1/backup", "")
	restored := c.initFromBackup(b, 3)
	restored.restoreEntries(b, false)
	restored.post("/v1/backup/finish", backupapi.FinishRestoreRequest{}, "")
	return restored
}

func TestLinkEndsWithItsBucket(t *testing.T) {
	for _, isFromLevelOne := range []bool{true, false} {
		w := newUnjoinedMachines(t, 1, 3, membership.BuildInfo{Level: membership.LevelMax})
		c := &client{t: t, w: w}
		c.ok(w.FormCluster())

		// Clocks that are ahead of the date, as after a restart, stay in one millisecond throughout.
		for _, m := range w.Machines {
			m.Node.Clock().Merge(hlc.At(w.Env.Wall().Add(30 * time.Second)))
		}
		key, err := w.MakeBucket("photos")
		c.ok(err)
		c.key = key
		guest, inbox := newLinkGuest(c, ""), newLinkGuest(c, `,"upload":true`)
		if isFromLevelOne {
			c.ok(w.manage(w.Machines[0], func(ctx context.Context, s *bucket.Store) error {
				return identity.UnbindLinkForTest(ctx, s.Identities(), identity.KeyID(guest.link.ID))
			}))
		}
		signedBefore := []*http.Request{guest.signGet("list", ""), guest.signGet("download", "a"),
			guest.signGet("zip", ""), inbox.sign(200, "upload", "b").uploadRequest(nil)}
		guest.expectStatus(200, guest.signGet("list", ""))
		if stored := guest.readRow().Share; (stored.BucketCreated == 0) != isFromLevelOne {
			t.Errorf("from level 1: %t: the link is stored as %+v", isFromLevelOne, stored)
		}

		c.expect(204, "DELETE", "/photos", nil)
		guest.sign(403, "describe", "")
		c.expect(200, "PUT", "/photos", nil)
		c.expect(200, "PUT", "/photos/trip/a", []byte("private"))
		for _, r := range signedBefore {
			guest.expectStatus(403, r)
		}
		later := newLinkGuest(c, "")
		later.expectStatus(200, later.signGet("download", "a"))
		for _, link := range answerOf[[]peopleapi.ShareLink](c, "GET", "/v1/share-links", "") {
			if link.BucketDeleted != (link.ID != later.link.ID) {
				t.Errorf("from level 1: %t: the list has %+v", isFromLevelOne, link)
			}
		}

		// A restore neither ends the new link nor revives the old one.
		w.mustRun(t, time.Second)
		for _, at := range []*client{c.from(1), c.from(2), restoreIntoNewCluster(c)} {
			guest.client, later.client = at, at
			guest.sign(403, "describe", "")
			later.expectStatus(200, later.signGet("list", ""))
		}
	}
}

func TestFileLinkOpensOneKey(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	old := c.expect(200, "PUT", "/photos/trip/a*", []byte("old")).Header().Get("X-Amz-Version-Id")
	for _, name := range []string{"a*", "a*2", "a*/b", "ab"} {
		c.expect(200, "PUT", "/photos/trip/"+name, []byte(name))
	}
	guest := newLinkGuest(c, `,"file":true,"prefix":"trip/a*"`)
	if got := guest.expectStatus(200, guest.signGet("download", "")).Body.String(); got != "a*" {
		t.Errorf("the file has the content %q", got)
	}
	guest.expectStatus(200, httptest.NewRequest("HEAD", guest.sign(200, "head", "").URL, nil))
	for _, op := range []string{"list", "zip", "upload"} {
		guest.sign(403, op, "")
	}
	guest.sign(403, "download", "2")

	// The S3 endpoint confines the link by itself, whatever is signed with its secret.
	signer := *c
	signer.key = guest.readRow()
	signer.expect(200, "GET", "/photos/trip/a*", nil)
	for _, target := range []string{"/trip/a*2", "/trip/a*/b", "/trip/ab", "/trip/a*?versionId=" + old,
		"?prefix=trip/a*", "?versions&prefix=trip/a*", "?x-granary-zip&prefix=trip/a*/"} {
		signer.expect(403, "GET", "/photos"+target, nil)
	}
	signer.expect(403, "PUT", "/photos/trip/a*", nil)

	for fields, want := range map[string]int{
		`"trip/a"`:                404,
		`"trip/"`:                 400,
		`""`:                      400,
		`"trip/../a"`:             400,
		`"trip/ab","upload":true`: 400,
	} {
		request := tripLinkRequest(`,"file":true,"prefix":` + fields)
		if status, text := sendAdminRequest(t, w, 0, "POST", "/v1/share-links", request, nil); status != want {
			t.Errorf("%s: %d %s, want %d", request, status, text, want)
		}
	}
}

func TestLinkPasswordGuardsEveryOperation(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	c.expect(200, "PUT", "/photos/trip/a.jpg", []byte("photo"))
	const withPassword = `,"password":"open sesame"`
	guest, inbox := newLinkGuest(c, withPassword), newLinkGuest(c, withPassword+`,"upload":true`)
	inbox.sign(401, "upload", "a.jpg")
	inbox.password = "open sesame"
	for _, guest.proof = range []string{"", inbox.sign(200, "describe", "").Proof} {
		for _, op := range []string{"describe", "list", "head", "download", "image", "zip"} {
			guest.sign(401, op, "a.jpg")
		}
	}
	if _, list := sendAdminRequest(t, w, 0, "GET", "/v1/share-links", "", nil); strings.Contains(list, "argon") ||
		!strings.Contains(list, "has_password") {
		t.Errorf("the list of links: %s", list)
	}

	// A guesser runs out of attempts, and other guests do not.
	guesser := guest
	guesser.address, guesser.password = "198.51.100.1", "a wrong guess"
	for range 10 {
		guesser.sign(401, "describe", "")
	}
	guesser.password, guest.password = "open sesame", "open sesame"
	for range 100 {
		guesser.sign(429, "describe", "")
	}
	guest.password, guest.proof = "", guest.sign(200, "describe", "").Proof

	// The password survives a backup.
	inbox.client = restoreIntoNewCluster(c)
	inbox.sign(200, "describe", "")
	inbox.password = ""
	inbox.sign(401, "describe", "")

	// The proof outlives the node that issued it, and the signatures that were made with it, but not the link.
	w.Crash(w.Machines[0])
	w.mustRun(t, 2*time.Minute)
	guest = guest.atNode(1)
	seek := httptest.NewRequest("GET", guest.sign(200, "image", "a.jpg").URL, nil)
	seek.Header.Set("Range", "bytes=3-")
	got := guest.expectStatus(206, seek)
	if got.Body.String() != "to" || got.Header().Get("Cache-Control") != "private" {
		t.Errorf("the range has %q, with the headers %v", got.Body, got.Header())
	}
	answerOf[route.EmptyResponse](c.from(2), "DELETE", "/v1/share-links/"+guest.link.ID, "")
	w.mustRun(t, table.LeaseDuration)
	guest.expectStatus(403, seek)
	guest.sign(403, "list", "")
}

func TestLinkCreationChecksFolderAndPassword(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	expectRefusal := func(fields, want string) {
		t.Helper()
		status, text := sendAdminRequest(t, w, 0, "POST", "/v1/share-links", tripLinkRequest(fields), nil)
		if status < 400 || !strings.Contains(text, want) {
			t.Errorf("with %q: %d %s, want %s", fields, status, text, want)
		}
	}

	expectRefusal(`,"check_folder":true`, "no_such_folder")
	expectRefusal(`,"upload":true,"check_folder":true`, "no_such_folder")
	newLinkGuest(c, "") // without the check, an empty folder can be shared
	inbox := newLinkGuest(c, `,"upload":true`)
	inbox.expectStatus(204, inbox.sign(200, "upload", "a").uploadRequest(nil))
	newLinkGuest(c, `,"check_folder":true`).sign(200, "list", "")
	expectRefusal(`,"password":"short"`, "at least 8")
	expectRefusal(`,"password":"12345678"`, "easy to guess")
}

func TestGuestUploadKeepsDate(t *testing.T) {
	_, c := withBucket(t, threeSites(1))
	inbox := newLinkGuest(c, `,"upload":true`)
	inbox.mtime = "1560600000.25"
	inbox.expectStatus(204, inbox.sign(200, "upload", "a").uploadRequest(nil))
	if got := c.expect(200, "HEAD", "/photos/trip/a", nil).Header(); !strings.Contains(fmt.Sprint(got), inbox.mtime) {
		t.Errorf("the file has the headers %v", got)
	}

	// The field cannot be used to store anything else.
	for _, inbox.mtime = range []string{"<script>", "1." + strings.Repeat("1", 100)} {
		inbox.sign(400, "upload", "b")
	}
}

func TestGuestUploadHidesCollisions(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	inbox := newLinkGuest(c, `,"upload":true`)
	var responses []string
	for _, name := range []string{"a.jpg", ".profile", strings.Repeat("ü", 125) + ".jpeg"} {
		form := inbox.sign(200, "upload", name)
		for _, text := range []string{"first", "again"} {
			response := inbox.expectStatus(204, form.uploadRequest([]byte(text)))
			response.Header().Del("X-Amz-Request-Id")
			responses = append(responses, fmt.Sprint(response.Header(), response.Body))
			if responses[len(responses)-1] != responses[0] {
				t.Fatalf("the responses differ: %q", responses)
			}
		}
	}
	files := c.readTripFolder()
	suffixed := regexp.MustCompile(`^(a \(\w{10}\)\.jpg|\.profile \(\w{10}\)|ü{118} \(\w{10}\)\.jpeg)$`)
	for name, text := range files {
		if suffixed.MatchString(name) != (text == "again") {
			t.Errorf("%s has the content %q", name, text)
		}
		c.expect(204, "DELETE", "/photos/trip/"+url.PathEscape(name), nil)
	}
	if len(files) != len(responses) {
		t.Errorf("%d uploads left %d files", len(responses), len(files))
	}

	// The quota would admit a replacement of this object.
	answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/quota", fmt.Sprintf(`{"quota_bytes":%d}`, smallQuota))
	w.mustRun(t, 2*time.Second)
	c.expect(200, "PUT", "/photos/trip/big", content(smallQuota-500))
	w.mustRun(t, 2*time.Second)
	refusal := inbox.expectStatus(403, inbox.sign(200, "upload", "big").uploadRequest(content(1000)))
	if text := refusal.Body.String(); !strings.Contains(text, "QuotaExceeded") || strings.Contains(text, "in use") {
		t.Errorf("at a full quota: %s", refusal.Body)
	}
}

// raceGuestUploads uploads files with one name at all nodes at once, and returns the acknowledged contents. Each
// upload must succeed unless its node crashes.
func raceGuestUploads(inbox linkGuest, name string, size int, crashAfter time.Duration) (stored []string) {
	w, form := inbox.w, inbox.sign(200, "upload", name)
	if crashAfter > 0 {
		w.Sched.After(crashAfter, func() { w.Crash(w.Machines[2]) })
	}
	inbox.ok(w.Do(2*time.Minute, func(ctx context.Context) error {
		return rt.Each(ctx, w.Env, "guest", 3, 3, func(ctx context.Context, i int) error {
			data := uniqueContent(fmt.Sprint(name, i), size)
			if response := inbox.atNode(i).serve(ctx, form.uploadRequest(data)); response.Code == 204 {
				stored = append(stored, string(data))
			} else if !w.Machines[i].Down() {
				return fmt.Errorf("%s at node %d: status %d: %s", name, i, response.Code, response.Body)
			}
			return nil
		})
	}))
	w.mustRun(inbox.t, time.Second)
	w.BootIfDown(w.Machines[2])
	w.mustRun(inbox.t, 10*time.Second)
	return stored
}

// Each acknowledged upload is stored exactly once, and survives the collection of the attempts that lost the name.
func TestRacingGuestsKeepTheirFiles(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("object: fallback without references") {
		for seed, versioning := range []bucket.Versioning{bucket.Unversioned, bucket.Versioned} {
			o := threeSites(uint64(seed))
			o.BlockSize = 64 << 10
			o.GC = table.GCConfig{WriteMax: time.Minute, ReadMax: time.Minute, Interval: 15 * time.Second}
			w, c := withBucket(t, o, mutant)
			if versioning != bucket.Unversioned {
				c.ok(w.SetVersioning("photos", versioning))
			}
			inbox := newLinkGuest(c, `,"upload":true`)
			var stored []string
			for i := range 8 {
				size, crashAfter := []int{100, 150_000}[i%2], time.Duration(i/2)*4*time.Millisecond
				stored = append(stored, raceGuestUploads(inbox, fmt.Sprint(i, ".jpg"), size, crashAfter)...)
			}
			answerOf[route.EmptyResponse](c, "POST", "/v1/gc", `{"yes":true}`)
			w.mustRun(t, 10*time.Minute)

			files := c.readTripFolder()
			copies := map[string]int{}
			wrong := 0
			for _, text := range files {
				copies[text]++
			}
			for _, text := range stored {
				if copies[text] != 1 {
					wrong++
				}
			}
			if (wrong > 0) != (mutant != "") {
				t.Errorf("mutant %q: %d of %d files were lost or duplicated", mutant, wrong, len(stored))
			}
			if files["0.jpg"] == "" || files["1.jpg"] == "" {
				t.Error("no guest kept the name")
			}
		}
	}
}

func TestBrokenGuestUploadsRevealNoNames(t *testing.T) {
	const roundTrip = 50 * time.Millisecond
	w, c := withBucket(t, world.ThreeZoneOptions(1, roundTrip))
	c.expect(200, "PUT", "/photos/trip/folder/a", nil)
	c.expect(200, "PUT", "/photos/trip/taken", nil)
	inbox := newLinkGuest(c, `,"upload":true`)
	timeProbe := func(name string) time.Duration {
		r := inbox.sign(200, "upload", name).uploadRequest(content(100))
		r.Body = io.NopCloser(io.LimitReader(r.Body, r.ContentLength-100))
		start := w.Sched.Now()
		inbox.expectStatus(400, r)
		return w.Sched.Now() - start
	}
	timeProbe("first") // waits for a survey of the free space, whatever its name
	for _, name := range []string{"taken", "folder"} {
		if taken, free := timeProbe(name), timeProbe("free"); (taken - free).Abs() > roundTrip/10 {
			t.Errorf("the refusal takes %v for the name %q, and %v for a free one", taken, name, free)
		}
	}
}

func TestGuestUploadAvoidsFolderNames(t *testing.T) {
	_, c := withBucket(t, threeSites(1))
	c.expect(200, "PUT", "/photos/trip/full/a", nil)
	c.expect(200, "PUT", "/photos/trip/empty/", nil)
	inbox := newLinkGuest(c, `,"upload":true`)
	for _, name := range []string{"full", "empty", "ful"} {
		inbox.expectStatus(204, inbox.sign(200, "upload", name).uploadRequest([]byte("x")))
	}
	if files := c.readTripFolder(); len(files) != 5 || files["full"]+files["empty"] != "" || files["ful"] != "x" {
		t.Errorf("the folder has %q", files)
	}
}

func TestGuestUploadKeepsNullVersion(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	c.expect(200, "PUT", "/photos/trip/old", []byte("owner"))
	c.ok(w.SetVersioning("photos", bucket.Versioned))
	c.expect(204, "DELETE", "/photos/trip/old", nil)
	c.ok(w.SetVersioning("photos", bucket.Suspended))
	c.expect(204, "DELETE", "/photos/trip/marker", nil)

	inbox := newLinkGuest(c, `,"upload":true`)
	for _, name := range []string{"old", "marker", "new"} {
		inbox.expectStatus(204, inbox.sign(200, "upload", name).uploadRequest([]byte("guest")))
	}
	if got := c.do("GET", "/photos/trip/old?versionId=null", nil).Body.String(); got != "owner" {
		t.Errorf("the old version has the content %q", got)
	}
	if files := c.readTripFolder(); len(files) != 3 || files["marker"] == "" || files["new"] == "" {
		t.Errorf("the folder has %q", files)
	}
}

// pausingBody calls pause in the task of the request once it has delivered a number of bytes.
type pausingBody struct {
	io.ReadCloser
	before int
	pause  func()
}

func (b *pausingBody) Read(p []byte) (n int, err error) {
	if b.before > 0 {
		p = p[:min(len(p), b.before)]
	} else if b.pause != nil {
		b.pause()
		b.pause = nil
	}
	n, err = b.ReadCloser.Read(p)
	b.before -= n
	return n, err
}

// A guest who pauses holds only the quota for what has arrived, and the rest must still fit afterwards.
func TestGuestUploadReservesBytesAsTheyArrive(t *testing.T) {
	const mebibyte, pause = 1 << 20, 5 * time.Second
	w, c := withBucket(t, threeSites(1))
	answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/quota", fmt.Sprintf(`{"quota_bytes":%d}`, 3*mebibyte))
	inbox := newLinkGuest(c, `,"upload":true`)
	for _, test := range []struct {
		name                     string
		sentFirst, ownerBytes    int
		ownerStatus, guestStatus int
	}{
		{name: "a step does not fit", sentFirst: 10_000, ownerBytes: 2 * mebibyte, ownerStatus: 200, guestStatus: 403},
		{
			name:        "the end does not fit",
			sentFirst:   10_000,
			ownerBytes:  mebibyte * 3 / 4,
			ownerStatus: 200,
			guestStatus: 403,
		},
		{
			name:        "arrived bytes count",
			sentFirst:   mebibyte * 3 / 2,
			ownerBytes:  mebibyte * 9 / 4,
			ownerStatus: 403,
			guestStatus: 204,
		},
	} {
		w.mustRun(t, 2*time.Second)
		r, guestStatus := inbox.sign(200, "upload", "a").uploadRequest(make([]byte, mebibyte*5/2)), 0
		r.Body = &pausingBody{
			ReadCloser: r.Body,
			before:     test.sentFirst,
			pause: func() {
				env := w.Machines[0].Env
				_ = env.Sleep(env.Background(), pause)
			},
		}
		w.Env.Go("guest", func() { guestStatus = inbox.serve(w.Env.Background(), r).Code })
		w.mustRun(t, time.Second)
		ownerStatus := c.do("PUT", "/photos/own", make([]byte, test.ownerBytes)).Code
		w.mustRun(t, 2*pause)
		stored := len(c.readTripFolder()) > 0
		if ownerStatus != test.ownerStatus || guestStatus != test.guestStatus || stored != (guestStatus == 204) {
			t.Errorf("%s: the owner got %d and the guest %d; stored: %v", test.name, ownerStatus, guestStatus, stored)
		}
		c.expect(204, "DELETE", "/photos/own", nil)
	}
}

func TestGuestErrorsRevealNoPolicy(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	c.expect(200, "PUT", "/photos/trip/a", []byte("photo"))
	c.expect(204, "PUT", "/photos?policy", []byte(`{"Version": "2012-10-17", "Statement": [{"Sid": "Confidential",
		"Effect": "Deny", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"],
		"Resource": "arn:aws:s3:::photos/trip/a"}]}`))
	w.mustRun(t, time.Second)
	if text := c.expect(403, "GET", "/photos/trip/a", nil).Body.String(); !strings.Contains(text, "Confidential") {
		t.Errorf("the owner is not told the statement: %s", text)
	}

	guest, inbox := newLinkGuest(c, ""), newLinkGuest(c, `,"upload":true`)
	for _, r := range []*http.Request{guest.signGet("download", "a"), guest.signGet("zip", ""),
		inbox.sign(200, "upload", "a").uploadRequest(nil)} {
		if text := guest.expectStatus(403, r).Body.String(); strings.Contains(text, "Confidential") {
			t.Errorf("a guest is told %s", text)
		}
	}
	if text := guest.expectStatus(404, guest.signGet("zip", "b/")).Body.String(); !strings.Contains(text, "is empty") {
		t.Errorf("a guest is not told why there is no ZIP file: %s", text)
	}
}

func TestGuestUploadReplacesDirectionOverrides(t *testing.T) {
	_, c := withBucket(t, threeSites(1))
	inbox := newLinkGuest(c, `,"upload":true`)
	inbox.expectStatus(204, inbox.sign(200, "upload", "\u2067שלום\u202egpj.exe").uploadRequest([]byte("x")))
	if files := c.readTripFolder(); files["_שלום_gpj.exe"] != "x" {
		t.Errorf("the folder has %+q", files)
	}
}

func TestGuestUploadReservesOnlyItsSizeLimit(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	answerOf[bucketapi.Bucket](c, "PUT", "/v1/buckets/photos/quota", fmt.Sprintf(`{"quota_bytes":%d}`, smallQuota))
	w.mustRun(t, 2*time.Second)
	inbox := newLinkGuest(c, `,"upload":true,"max_file_bytes":10`)
	r := inbox.sign(200, "upload", "a").uploadRequest(content(10))
	r.ContentLength = 2 * smallQuota
	inbox.expectStatus(204, r)
}

// Without any quota, a guest leaves room for the owner.
func TestGuestCannotFillTheStore(t *testing.T) {
	_, c := withSmallDisks(t)
	inbox, stored := newLinkGuest(c, `,"upload":true`), 0
	const size = smallCapacity / 24
	for status := 204; status == 204; stored += size {
		name := fmt.Sprint(stored)
		r := inbox.sign(200, "upload", name).uploadRequest(uniqueContent(name, size))
		c.ok(c.w.Do(time.Minute, func(ctx context.Context) error {
			status = inbox.serve(ctx, r).Code
			return nil
		}))
		if status != 204 && (status != 507 || stored < smallCapacity*2/3 || stored > smallCapacity*86/100) {
			t.Fatalf("status %d after %d bytes", status, stored)
		}
		c.w.mustRun(t, time.Second)
	}
	c.store("own", smallCapacity/10)
}
