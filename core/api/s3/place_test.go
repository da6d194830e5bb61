package s3_test

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/trashapi"
	"granary/core/api/audit"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/service/nodeinfo"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/sim/testtier"
	simworld "granary/sim/world"
)

const (
	// placeDay is the length of a day for lifecycle rules, and placeRoundTrip the distance between the zones.
	placeDay       = 10 * time.Second
	placeRoundTrip = 10 * time.Millisecond
	// byOperator is the bearer token that stands for the local admin socket.
	byOperator = "operator"
	myTrash    = "/v1/my/buckets/family/trash"
)

// placeCluster has three zones, the shared place "family", and the private place of its member anna. Its methods
// must be called from a task outside the cluster.
type placeCluster struct {
	*simworld.World
	t       *testing.T
	ctx     context.Context
	key     auth.Signer // anna's access key
	session string      // anna's console session
	audit   []audit.Entry
}

// withPlaces runs a test in a task outside a new cluster. The test must not call t.Fatal.
func withPlaces(t *testing.T, seed uint64, mutant string, test func(c *placeCluster)) {
	testtier.SkipSlow(t)
	o := simworld.ThreeZoneOptions(seed, placeRoundTrip)
	o.Sched.Mutants, o.LifecycleDay = []string{mutant}, lifecycle.DayLength(placeDay)
	w, err := simworld.New(o)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := w.FormCluster(); err != nil {
		t.Fatal(err)
	}

	c := &placeCluster{World: w, t: t}
	if err := w.Do(time.Hour, func(ctx context.Context) error {
		c.ctx = ctx
		c.callAdmin(200, byOperator, "POST", "/v1/identities", `{"id":"group/family"}`, nil)
		c.onNode(func(ctx context.Context, m *simworld.Machine) error {
			_, err := m.Node.Identities().CreateIdentity(ctx, identity.Key{ID: "user/anna", SetDates: true})
			if err != nil {
				return err
			}
			k, err := m.Node.Identities().PutKey(ctx, identity.Key{Parent: "user/anna", Name: "laptop"})
			c.key = signerOf(k)
			return err
		})
		c.callAdmin(200, byOperator, "POST", "/v1/identities/user%2Fanna", `{"add_groups":["family"]}`, nil)
		c.session = c.signIn("user/anna")
		for _, owner := range []string{"group/family", "user/anna"} {
			c.callAdmin(200, byOperator, "POST", "/v1/places", peopleapi.Place{Owner: owner}, nil)
		}
		c.sleep(time.Second)
		test(c)
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

func (c *placeCluster) sleep(d time.Duration) { _ = c.Env.Sleep(c.ctx, d) }

// runOn calls f in a task of a node. It fails if the node is down or crashes.
func (c *placeCluster) runOn(at int, f func(context.Context, *simworld.Machine) error) error {
	m := c.Machines[at]
	return c.WithBucketStore(c.ctx, m, func(ctx context.Context, _ *bucket.Store) error { return f(ctx, m) })
}

func (c *placeCluster) onNode(f func(context.Context, *simworld.Machine) error) {
	c.t.Helper()
	if err := c.runOn(0, f); err != nil {
		c.t.Error(err)
	}
}

// onPlace calls f with the shared place.
func (c *placeCluster) onPlace(f func(context.Context, *simworld.Machine, bucket.Bucket) error) {
	c.t.Helper()
	c.onNode(func(ctx context.Context, m *simworld.Machine) error {
		b, err := m.Node.Buckets().ByName(ctx, "family")
		if err != nil {
			return err
		}
		return f(ctx, m, b)
	})
}

// signIn returns the bearer token of a new console session.
func (c *placeCluster) signIn(user identity.KeyID) (bearer string) {
	c.onNode(func(ctx context.Context, m *simworld.Machine) error {
		token, err := m.Node.Identities().Invitations.Create(ctx, user,
			identity.InviteOptions{Expires: c.Env.Wall().Add(time.Hour)})
		if err != nil {
			return err
		}
		login, err := m.Node.Identities().Invitations.Accept(ctx, token, "twelve quiet harbours")
		if err != nil {
			return err
		}
		s, err := m.Node.Identities().IssueSession(login.User, identity.Session{
			Use:     identity.UseConsole,
			Name:    "console",
			Rule:    login.Rule,
			Expires: c.Env.Wall().Add(time.Hour),
		})
		bearer = s.Token + "." + s.Secret
		return err
	})
	return bearer
}

// serveAdmin sends an admin request to a node. The body is JSON text or a value.
func (c *placeCluster) serveAdmin(at int, bearer, method, path string, body any) *httptest.ResponseRecorder {
	text, isText := body.(string)
	if !isText {
		encoded, _ := json.Marshal(body)
		text = string(encoded)
	}
	rec, r := httptest.NewRecorder(), httptest.NewRequest(method, path, strings.NewReader(text))
	r.Header.Set("Authorization", "Bearer "+bearer)
	config := admin.Config{
		ProcessInfo: func(context.Context) nodeinfo.Process { return nodeinfo.Process{} },
		Audit:       func(e audit.Entry) { c.audit = append(c.audit, e) },
	}
	if c.runOn(at, func(ctx context.Context, m *simworld.Machine) error {
		config.Ready = m.Node.Ready
		if h := m.Node.Admin(config); bearer == byOperator {
			r.Header.Del("Authorization")
			h.WithoutAuth().ServeHTTP(rec, r.WithContext(ctx))
		} else {
			h.WithTokenAuth().ServeHTTP(rec, r.WithContext(ctx))
		}
		return nil
	}) != nil {
		return &httptest.ResponseRecorder{}
	}
	return rec
}

// callAdmin checks the status of an admin request, and decodes its response into out, unless that is nil.
func (c *placeCluster) callAdmin(status int, bearer, method, path string, body, out any) {
	c.t.Helper()
	rec := c.serveAdmin(0, bearer, method, path, body)
	if rec.Code != status || (out != nil && json.Unmarshal(rec.Body.Bytes(), out) != nil) {
		c.t.Errorf("%s %s: status %d, want %d: %s", method, path, rec.Code, status, rec.Body)
	}
}

// placeRequest is an S3 request. header holds pairs of names and values.
type placeRequest struct {
	method, target, body string
	header               []string
}

func moveRequest(from, to string, header ...string) placeRequest {
	return placeRequest{
		method: "PUT",
		target: to,
		header: append(header, "X-Amz-Copy-Source", from, "X-Amz-Metadata-Directive", "MOVE"),
	}
}

// serveS3 signs a request and sends it to a node. The status is 0 if the node does not respond.
func (c *placeCluster) serveS3(at int, s auth.Signer, presigned bool, q placeRequest) *httptest.ResponseRecorder {
	u, _ := url.Parse(q.target)
	signed := &auth.Request{
		Method:        q.method,
		Path:          u.EscapedPath(),
		Query:         u.RawQuery,
		Host:          "sim",
		Header:        http.Header{},
		ContentLength: int64(len(q.body)),
	}
	header := http.Header(signed.Header)
	for pair := range slices.Chunk(q.header, 2) {
		header.Set(pair[0], pair[1])
	}
	if sum := md5.Sum([]byte(q.body)); strings.HasPrefix(q.body, "<") {
		header.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum[:]))
	}

	var err error
	if s.Region, s.Service = simworld.Region, "s3"; presigned {
		u.RawQuery, err = s.Presign(signed, c.Env.Wall(), time.Minute)
	} else if s.Key != "" {
		_, err = s.Sign(signed, c.Env.Wall(), auth.PayloadHash(auth.Unsigned, [32]byte{}))
	}
	if err != nil {
		c.t.Error(err)
	}

	rec, r := httptest.NewRecorder(), httptest.NewRequest(q.method, u.RequestURI(), strings.NewReader(q.body))
	r.Host, r.Header = "sim", header
	if c.runOn(at, func(ctx context.Context, _ *simworld.Machine) error {
		_, handler, _ := c.ServeS3(at)
		handler.ServeHTTP(rec, r.WithContext(ctx))
		return nil
	}) != nil {
		return &httptest.ResponseRecorder{}
	}
	return rec
}

// expect sends a request with anna's key, and checks its status.
func (c *placeCluster) expect(status int, q placeRequest) *httptest.ResponseRecorder {
	c.t.Helper()
	rec := c.serveS3(0, c.key, false, q)
	if rec.Code != status {
		c.t.Errorf("%s %s: status %d, want %d: %.300s", q.method, q.target, rec.Code, status, rec.Body)
	}
	return rec
}

// put stores a file in the shared place, and returns its version ID.
func (c *placeCluster) put(key, content string) string {
	c.t.Helper()
	return c.expect(200, placeRequest{method: "PUT", target: "/family/" + key, body: content}).Header().
		Get("X-Amz-Version-Id")
}

// remove deletes a file in the shared place, and returns the ID of the delete marker.
func (c *placeCluster) remove(key string) string {
	c.t.Helper()
	return c.expect(204, placeRequest{method: "DELETE", target: "/family/" + key}).Header().Get("X-Amz-Version-Id")
}

func (c *placeCluster) expectContent(key, content string) {
	c.t.Helper()
	if got := c.expect(200, placeRequest{method: "GET", target: "/family/" + key}).Body.String(); got != content {
		c.t.Errorf("%s contains %.20q, want %.20q", key, got, content)
	}
}

// listVersions returns all versions and delete markers of the shared place.
func (c *placeCluster) listVersions() (all []object.VersionEntry) {
	c.onPlace(func(ctx context.Context, m *simworld.Machine, b bucket.Bucket) error {
		for q := (object.VersionsQuery{Max: object.PageMax}); ; {
			page, err := m.Node.Objects().Lister().ListVersions(ctx, b.ID, q)
			if all = append(all, page.Versions...); err != nil || !page.Truncated {
				return err
			}
			q.KeyMarker, q.VersionMarker = page.NextKey, page.NextVersion
		}
	})
	return all
}

// findLost is the safety check of the trash. It returns the contents that no version of the shared place delivers.
func (c *placeCluster) findLost(contents []string) []string {
	lost := slices.Clone(contents)
	for _, v := range c.listVersions() {
		if v.Marker {
			continue
		}
		got := c.serveS3(0, c.key, false, placeRequest{
			method: "GET",
			target: "/family/" + string(v.Key) + "?versionId=" + v.Version,
		}).Body.Bytes()
		lost = slices.DeleteFunc(lost, func(content string) bool { return bytes.Equal(got, []byte(content)) })
	}
	return lost
}

// checkTrashExpires is the liveness check. Once the trash has had its time, only the current files remain.
func (c *placeCluster) checkTrashExpires() {
	c.t.Helper()
	c.sleep((lifecycle.TrashDays + 4) * placeDay)
	for _, v := range c.listVersions() {
		if v.Marker || !v.Latest {
			c.t.Errorf("a version of %s has not expired: %+v", v.Key, v)
		}
	}
}

// listTrash returns the trash of the shared place as anna sees it.
func (c *placeCluster) listTrash() (files []trashapi.TrashedFile) {
	for from := ""; ; {
		var page trashapi.TrashPage
		c.callAdmin(200, c.session, "GET", myTrash+"?from="+from, "", &page)
		if files, from = append(files, page.Files...), page.Next; from == "" {
			return files
		}
	}
}

// expectTrash compares the trash with a list of keys, in which those of replaced versions end with a tilde.
func (c *placeCluster) expectTrash(want string) []trashapi.TrashedFile {
	c.t.Helper()
	var got []string
	files := c.listTrash()
	for _, f := range files {
		got = append(got, f.Key+map[bool]string{false: "~"}[f.Deleted])
	}
	if fmt.Sprint(got) != "["+want+"]" {
		c.t.Errorf("the trash lists %v, want [%s]", got, want)
	}
	return append(files, make([]trashapi.TrashedFile, 4)...) // so that a failed test can go on
}

// restore restores a file as anna, and returns the reason for a failure, or "".
func (c *placeCluster) restore(f trashapi.TrashedFile, replace bool) string {
	c.t.Helper()
	var out trashapi.RestoredFiles
	c.callAdmin(200, c.session, "POST", myTrash+"/restore",
		trashapi.RestoreFilesRequest{Files: []trashapi.FileVersion{f.FileVersion}, Replace: replace}, &out)
	if len(out.Failures) == 0 {
		return ""
	}
	return out.Failures[0].Message
}
