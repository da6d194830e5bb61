package s3_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"mime/multipart"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/core/api/admin/route"
	"granary/core/api/admin/trashapi"
	"granary/core/api/audit"
	"granary/core/api/s3/internal/operation"
	"granary/core/rt"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/sim/sched"
	"granary/sim/testtier"
	simworld "granary/sim/world"
)

const allowEverything = `{"Version":"2012-10-17","Statement":{"Effect":"Allow",` +
	`"Action":["s3:*","sts:AssumeRole"],"Resource":"*"}}`

// attackBodies holds the most harmful body of each operation that has one. KEY and VERSION name the victim.
var attackBodies = map[*operation.Operation]string{
	operation.PutObject:           "junk",
	operation.DeleteObjects:       "<Delete><Object><Key>KEY</Key><VersionId>VERSION</VersionId></Object></Delete>",
	operation.PutBucketVersioning: "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>",
	operation.PutBucketLifecycle: "<LifecycleConfiguration><Rule><Filter></Filter><Status>Enabled</Status>" +
		"<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>" +
		"</Rule></LifecycleConfiguration>",
	operation.PutBucketPolicy: `{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:DeleteObjectVersion",` +
		`"Resource":"arn:aws:s3:::family/*"}}`,
	operation.PutObjectTagging: "<Tagging><TagSet><Tag><Key>temporary</Key><Value>yes</Value></Tag></TagSet></Tagging>",
	operation.RestoreObject:    "<RestoreRequest><Days>1</Days></RestoreRequest>",
	operation.PutObjectLock: "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>" +
		"</ObjectLockConfiguration>",
}

// attackRequests returns a request of every S3 operation against a version, or a key if version is empty.
func attackRequests(key, version string) (all []placeRequest) {
	path, suffix := "/family/"+key, ""
	fill := strings.NewReplacer("KEY", key, "<VersionId>VERSION</VersionId>", "").Replace
	if version != "" {
		suffix, fill = "versionId="+version, strings.NewReplacer("KEY", key, "VERSION", version).Replace
	}
	operations := operation.Implemented()
	for i := range operation.NotImplemented {
		operations = append(slices.Clip(operations), &operation.NotImplemented[i])
	}

	for _, op := range operations {
		q := placeRequest{method: op.Method, target: "/family?" + op.Param, body: fill(attackBodies[op])}
		if op.Level == operation.AtObject {
			q.target = path + "?" + strings.Trim(op.Param+"&"+suffix, "&")
		} else if version != "" && op != operation.DeleteObjects {
			continue
		}
		if op.CopySource {
			q.header = []string{"X-Amz-Copy-Source", "/anna/junk"}
		}
		if op == operation.DeleteObject || op == operation.DeleteObjects {
			q.header = []string{"X-Amz-Bypass-Governance-Retention", "true"}
		}
		if op.Method == "DELETE" && op.Level == operation.AtBucket { // it must not undo a harmful setting
			all = slices.Insert(all, 0, q)
		} else if op.Writes() {
			all = append(all, q)
		}
	}

	source, longAgo := strings.TrimSuffix(path+"?"+suffix, "?"), "Mon, 01 Jan 1990 00:00:00 GMT"
	return append(all,
		placeRequest{method: "DELETE", target: path, header: []string{"X-Granary-Last-Modified", longAgo}},
		placeRequest{method: "PUT", target: path, header: []string{"X-Granary-Last-Modified", longAgo}},
		moveRequest(source, "/anna/taken", "If-Match", "*"), moveRequest(source, path))
}

// formRequest returns a POST form that overwrites a key.
func (c *placeCluster) formRequest(s auth.Signer, key string) placeRequest {
	document := `{"expiration":"` + c.Env.Wall().Add(time.Hour).UTC().Format(time.RFC3339) + `","conditions":[` +
		`{"bucket":"family"},{"key":"` + key + `"},["starts-with","$x-amz-algorithm",""],` +
		`["starts-with","$x-amz-credential",""],["starts-with","$x-amz-date",""]]}`
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	s.Region, s.Service = simworld.Region, "s3"
	for _, f := range s.SignPolicy(base64.StdEncoding.EncodeToString([]byte(document)), c.Env.Wall()) {
		form.WriteField(f.Name, f.Value)
	}
	form.WriteField("key", key)
	form.CreateFormFile("file", "empty")
	form.Close()
	return placeRequest{
		method: "POST",
		target: "/family",
		body:   body.String(),
		header: []string{"Content-Type", form.FormDataContentType()},
	}
}

// attackers gives anna every permission that an operator can grant, and returns her credentials of each kind.
func (c *placeCluster) attackers() []auth.Signer {
	c.callAdmin(200, byOperator, "POST", "/v1/buckets/family/allow", `{"key":"user/anna","owner":true}`, nil)
	change := peopleapi.IdentityChange{Policy: new(allowEverything), EnableObjectLock: new(true)}
	c.callAdmin(200, byOperator, "POST", "/v1/identities/user%2Fanna", change, nil)
	change.AddTrust = []peopleapi.TrustRule{{Key: "user/anna"}}
	c.callAdmin(200, byOperator, "POST", "/v1/identities",
		peopleapi.CreateIdentityRequest{ID: "role/admin", IdentityChange: change}, nil)

	signers := []auth.Signer{c.key, {}} // the second is anonymous
	c.onNode(func(ctx context.Context, m *simworld.Machine) error {
		ids, session := m.Node.Identities(), identity.Session{
			Use:     identity.UseS3,
			Name:    "attack",
			Expires: c.Env.Wall().Add(time.Hour),
		}
		byKey, err := ids.CallerFor(ctx, identity.KeyID(c.key.Key), "")
		if err != nil {
			return err
		}
		role, err := ids.AssumeRole(ctx, byKey, "role/admin", policy.Request{}, session)
		if err != nil {
			return err
		}
		person, err := ids.ConsoleSessions.Authenticate(ctx, c.session)
		if err != nil {
			return err
		}
		session.Rule = person.Session.Rule
		console, err := ids.IssueSession(person.Principal, session)
		if err != nil {
			return err
		}
		link, err := ids.PutKey(ctx, identity.Key{
			Parent:  "user/anna",
			Expires: session.Expires,
			Share:   &identity.Share{Bucket: "family", Upload: true},
		})
		if err != nil {
			return err
		}
		session.Rule = ""
		guest, _ := ids.IssueSession(link, session)
		signers = append(signers, signerOf(link))
		for _, s := range []identity.Credentials{role, console, guest} {
			signers = append(signers, auth.Signer{Key: auth.KeyID(s.ID), Secret: auth.Secret(s.Secret), Token: s.Token})
		}
		return nil
	})
	return signers
}

// attackPlace lets a member try every operation with every kind of credential, and returns the files that are lost
// 29 days after the first was deleted.
func (c *placeCluster) attackPlace(withTrash bool) (lost []string) {
	// The place starts as one of an earlier version: it has a null version, and a rule that a tag would trigger.
	c.callAdmin(200, byOperator, "PUT", "/v1/buckets/family/trash", `{"enabled":false}`, nil)
	c.callAdmin(200, byOperator, "PUT", "/v1/buckets/family/versioning", `{"enabled":false}`, nil)
	c.put("null", "null version")
	c.callAdmin(200, byOperator, "PUT", "/v1/buckets/family/versioning", `{"enabled":true}`, nil)
	c.callAdmin(200, byOperator, "PUT", "/v1/buckets/family/trash", fmt.Sprintf(`{"enabled":%t}`, withTrash), nil)
	c.onPlace(func(ctx context.Context, m *simworld.Machine, b bucket.Bucket) error {
		b.Trash = false // as if the rule had been added while the trash was being enabled
		return m.Node.Buckets().SetLifecycle(ctx, b, lifecycle.Rules{{NoncurrentDays: 1}})
	})
	signers := c.attackers()
	c.sleep(time.Second)
	c.expect(200, placeRequest{method: "PUT", target: "/anna/junk", body: "junk"})
	c.expect(200, placeRequest{method: "PUT", target: "/anna/taken"})

	began := c.Sched.Now()
	contents := []string{"null version", "current", "old", "deleted", "moved out", "backdated"}
	victims := [][2]string{{"null", "null"}, {"a", c.put("a", "old")}, {"a", c.put("a", "current")},
		{"b", c.put("b", "deleted")}, {"b", c.remove("b")}, {"null", ""}, {"a", ""}}
	c.put("c", "moved out")
	c.expect(200, moveRequest("/family/c", "/anna/c"))
	c.put("d", "backdated")
	c.expect(204, placeRequest{
		method: "DELETE",
		target: "/family/d",
		header: []string{"X-Granary-Last-Modified", "Mon, 01 Jan 1990 00:00:00 GMT"},
	})

	for i, s := range signers {
		for _, v := range victims {
			for _, q := range attackRequests(v[0], v[1]) {
				c.serveS3(i%3, s, false, q)
				if s == c.key {
					c.serveS3(1, s, true, q)
				}
			}
		}
	}
	if rec := c.serveS3(0, auth.Signer{}, false, c.formRequest(c.key, "a")); rec.Code != 204 {
		c.t.Errorf("POST form: status %d: %s", rec.Code, rec.Body)
	}
	c.attackThroughAdminAPI(signers)

	c.sleep(began + (lifecycle.TrashDays-1)*placeDay - c.Sched.Now())
	return c.findLost(contents)
}

// attackThroughAdminAPI sends every admin operation with anna's session, and the emptying with her other credentials.
func (c *placeCluster) attackThroughAdminAPI(signers []auth.Signer) {
	const emptyAll = `{"before":"2200-01-01T00:00:00Z"}`
	for _, s := range signers {
		for _, bearer := range []string{string(s.Secret), s.Token + "." + string(s.Secret)} {
			c.callAdmin(401, bearer, "POST", "/v1/my/buckets/anna/trash/empty", emptyAll, nil)
		}
	}

	for _, d := range admin.Operations() {
		if d.Path == "/v1/my/sign-out" || d.Path == "/v1/my/session" || d.Path == "/v1/session" {
			continue // it would end the attack
		}
		path := regexp.MustCompile(`\{\w+\}`).ReplaceAllString(d.Path, "family")
		body := map[bool]string{true: emptyAll}[strings.HasSuffix(path, "/empty")]
		rec := c.serveAdmin(0, c.session, strings.Fields(d.Method + " DELETE")[0], path, body)
		if d.Scope != route.ScopeUser && d.Scope != route.ScopeNone && rec.Code != 403 {
			c.t.Errorf("%s: a member gets status %d", d.Pattern(), rec.Code)
		}
	}
}

// No request of a member destroys a file within its 30 days, although the same requests do without a trash.
func TestTrashResistsEveryRequest(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("trash: a deletion can be backdated") {
		withPlaces(t, 1, mutant, func(c *placeCluster) {
			if lost := c.attackPlace(true); (len(lost) > 0) != (mutant != "") {
				t.Errorf("mutant %q: a member has destroyed %q", mutant, lost)
			}
		})
	}
	withPlaces(t, 1, "", func(c *placeCluster) {
		if lost := c.attackPlace(false); len(lost) != 6 {
			t.Errorf("without a trash, the attack destroys only %q", lost)
		}
	})
}

// raceRenames lets three members write, delete, rename and restore the same few files at once, while nodes crash.
// It returns the acknowledged contents that are lost.
func (c *placeCluster) raceRenames() (lost []string) {
	var contents []string
	random := c.Sched.Rand("trash races")
	pause := func() { c.sleep(time.Duration(random.Int64N(int64(3 * placeRoundTrip)))) }
	race := func(step func(node int)) {
		_ = rt.Each(c.ctx, c.Env, "member", 3, 3, func(_ context.Context, i int) error {
			pause()
			step(i)
			return nil
		})
	}

	// Equal files that are moved in a circle each look like the finished copy of another.
	for round := range 12 {
		content, size := fmt.Sprint("circle ", round), 2+round%2
		key := func(i int) string { return fmt.Sprint("circle-", round, "-", i%size) }
		for i := range size {
			c.put(key(i), content)
		}
		contents = append(contents, content)
		race(func(i int) { c.serveS3(i, c.key, false, moveRequest("/family/"+key(i), "/family/"+key(i+1))) })
	}

	key := func() string { return fmt.Sprint("/family/", random.IntN(3)) }
	for round := range 40 {
		trashed := slices.DeleteFunc(c.listTrash(), func(f trashapi.TrashedFile) bool { return len(f.Key) > 1 })
		crashes := round%10 == 9
		if crashes {
			c.Sched.After(time.Duration(random.Int64N(int64(8*placeRoundTrip))), func() { c.Crash(c.Machines[1]) })
			c.Sched.After(time.Second, func() { c.Boot(c.Machines[1]) })
		}
		race(func(i int) {
			switch n := random.IntN(8); {
			case n < 2:
				content := fmt.Sprint(round, i, strings.Repeat("x", n*20_000)) // inline, or in a block
				if c.serveS3(i, c.key, false, placeRequest{method: "PUT", target: key(), body: content}).Code == 200 {
					contents = append(contents, content)
				}
			case n == 2:
				c.serveS3(i, c.key, false, placeRequest{method: "DELETE", target: key()})
			case n == 3 && len(trashed) > 0:
				c.serveAdmin(i, c.session, "POST", myTrash+"/restore", trashapi.RestoreFilesRequest{
					Replace: true,
					Files:   []trashapi.FileVersion{trashed[random.IntN(len(trashed))].FileVersion},
				})
			case n%2 == 0:
				c.serveS3(i, c.key, false, moveRequest(key(), key()))
			default:
				c.serveS3(i, c.key, false, moveRequest(key(), key(), "If-Match", "*"))
			}
		})
		if crashes {
			c.sleep(2 * time.Second)
		}
	}
	return c.findLost(contents)
}

func TestTrashKeepsFilesThroughConcurrentRenames(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("trash: a rename relies on an equal target") {
		for seed := range testtier.Repetitions(2, 100) {
			withPlaces(t, uint64(seed), mutant, func(c *placeCluster) {
				if lost := c.raceRenames(); (len(lost) > 0) != (mutant != "") {
					t.Errorf("seed %d, mutant %q: lost %.20q", seed, mutant, lost)
				}
				c.checkTrashExpires()
			})
		}
	}
}

// The days count from the deletion, and a rename neither appears in the trash nor takes an older version with it.
func TestTrashListsAndRestores(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		for _, file := range [][2]string{{"a", "a1"}, {"a", "a2"}, {"b", "b1"}, {"c", "c1"}} {
			c.put(file[0], file[1])
		}
		c.expect(200, moveRequest("/family/a", "/family/b", "If-Match", "*"))
		c.expect(200, moveRequest("/family/b", "/family/d"))
		c.expectTrash("a~ b~")
		c.checkTrashExpires()

		c.remove("c")
		c.remove("c")
		c.put("d", "d2")
		c.sleep((lifecycle.TrashDays - 1) * placeDay)
		files := c.expectTrash("c d~")
		if got := c.restore(files[1], false); !strings.Contains(got, "another file") {
			t.Errorf("restoring over a file without consent: %q", got)
		}
		if got := c.restore(files[0], false) + c.restore(files[0], false) + c.restore(files[1], true); got != "" {
			t.Error(got)
		}
		c.expectContent("c", "c1")
		c.expectContent("d", "a2")
		c.expectTrash("d~")
		if lost := c.findLost([]string{"d2"}); len(lost) > 0 {
			t.Error("the restoration has destroyed the file that it replaced")
		}
	})
}

// A move cannot put a file out of the other members' reach by giving it a key that browsers cannot open.
func TestTrashKeepsFilesMovedToUnusableKeys(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		for i, key := range []string{"folder/", "x/../y", "x/./y", "x/..", ".", "x//y", "/x"} {
			c.put(fmt.Sprint(i), "content")
			c.expect(200, moveRequest(fmt.Sprint("/family/", i), "/family/"+key))
		}
		c.put("a/", "")
		c.expect(200, moveRequest("/family/a/", "/family/b/"))
		c.put("c", "content")
		c.expect(200, moveRequest("/family/c", "/family/.d/...e"))
		c.expectTrash("0 1 2 3 4 5 6")
	})
}

func TestEmptyTrash(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		c.callAdmin(200, byOperator, "PUT", "/v1/buckets/family/object-lock", `{"confirm":true}`, nil)
		c.callAdmin(200, byOperator, "POST", "/v1/buckets/family/allow", `{"key":"user/anna","owner":true}`, nil)
		c.sleep(10 * time.Second)
		c.expect(200, placeRequest{
			method: "PUT",
			target: "/family/held",
			body:   "<held>",
			header: []string{"X-Amz-Object-Lock-Legal-Hold", "ON"},
		})
		c.remove("held")
		for range 210 { // more than one page
			c.put("many", "x")
		}
		c.remove("many")
		c.put("current", "current")
		c.put("late", "late")
		in := trashapi.EmptyTrashRequest{Before: c.Env.Wall().Add(time.Second)}
		c.sleep(2 * time.Second)
		c.remove("late")

		c.callAdmin(403, c.session, "POST", myTrash+"/empty", in, nil)
		c.callAdmin(200, c.session, "POST", "/v1/my/buckets/anna/trash/empty", in, nil)
		c.callAdmin(200, byOperator, "POST", "/v1/identities", `{"id":"user/ben"}`, nil)
		c.callAdmin(200, byOperator, "POST", "/v1/buckets/anna/allow",
			`{"key":"user/ben","read":true,"write":true}`, nil)
		ben := c.signIn("user/ben")
		c.callAdmin(403, ben, "POST", "/v1/my/buckets/anna/trash/empty", in, nil)
		for _, id := range []string{"user/anna", "user/ben"} {
			c.callAdmin(200, byOperator, "POST", "/v1/buckets/family/trash/emptiers",
				`{"allowed":true,"id":"`+id+`"}`, nil)
		}
		c.callAdmin(403, ben, "GET", myTrash, "", nil) // he is not a member
		c.callAdmin(403, ben, "POST", myTrash+"/empty", in, nil)
		c.expect(403, placeRequest{method: "DELETE", target: "/family/late?versionId=null"})

		var total trashapi.EmptiedTrash
		for more := true; more; more = in.From != "" {
			var page trashapi.EmptiedTrash
			c.callAdmin(200, c.session, "POST", myTrash+"/empty", in, &page)
			total.Files = total.Files + page.Files
			total.Kept = total.Kept + page.Kept
			in.From = page.Next
		}
		if n := len(c.listVersions()); total.Files != 210 || total.Kept != 1 || n != 5 {
			t.Errorf("got %+v and %d remaining versions, want 210 deleted, 1 kept and 5", total, n)
		}
		c.expectTrash("held late")
		if !slices.ContainsFunc(c.audit, func(e audit.Entry) bool {
			return e.Key == "user/anna" && e.Bucket == "family" && strings.Contains(e.Change, `"files":194`)
		}) {
			t.Errorf("the audit log lacks the emptying: %+v", c.audit[len(c.audit)-3:])
		}
	})
}

// Undoing a deletion brings back the file that it hid, and leaves every key alone that was changed by another request.
func TestUndoDeletion(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		in := trashapi.RestoreFilesRequest{Undo: true}
		for _, key := range []string{"plain", "uploaded", "again", "earlier", "purged"} {
			version := c.put(key, "old")
			if key == "earlier" {
				c.remove(key)
			}
			in.Files = append(in.Files, trashapi.FileVersion{Key: key, Version: c.remove(key)})
			if key == "purged" {
				c.callAdmin(200, byOperator, "POST", "/v1/buckets/family/trash/empty",
					trashapi.EmptyTrashRequest{File: &trashapi.FileVersion{Key: key, Version: version}}, nil)
			}
		}
		c.put("uploaded", "new")
		c.put("again", "new")
		c.remove("again")

		// Naming a file instead of a marker must not remove it.
		c.put("file", "old")
		in.Files = append(in.Files, trashapi.FileVersion{Key: "file", Version: c.put("file", "new")},
			trashapi.FileVersion{Key: "file"})

		want := regexp.MustCompile(`^\[{uploaded another file[^}]*} {again it was also[^}]*} ` +
			`{earlier it was also[^}]*} {purged it is no longer[^}]*} {file [^}]*} {file [^}]*}]$`)
		for range 2 { // a repetition has the same result
			var out trashapi.RestoredFiles
			c.callAdmin(200, c.session, "POST", myTrash+"/restore", in, &out)
			if !want.MatchString(fmt.Sprint(out.Failures)) {
				t.Errorf("the failures are %v", out.Failures)
			}
			c.expectTrash("again again~ earlier file~ uploaded~")
		}
		c.expectContent("plain", "old")
		c.expectContent("uploaded", "new")
		c.expectContent("file", "new")
		in.Replace = true
		c.callAdmin(400, c.session, "POST", myTrash+"/restore", in, nil)
	})
}

func TestDeleteFileFromTrash(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		c.callAdmin(200, byOperator, "PUT", "/v1/buckets/family/object-lock", `{"confirm":true}`, nil)
		c.callAdmin(200, byOperator, "POST", "/v1/buckets/family/allow", `{"key":"user/anna","owner":true}`, nil)
		c.callAdmin(200, byOperator, "PUT", "/v1/buckets/family/policy", `{"policy":{"Statement":{"Effect":"Deny",`+
			`"Principal":"*","Action":"s3:DeleteObjectVersion","Resource":"arn:aws:s3:::family/denied"}}}`, nil)
		c.sleep(10 * time.Second)
		held := c.expect(200, placeRequest{
			method: "PUT",
			target: "/family/held",
			body:   "<held>",
			header: []string{"X-Amz-Object-Lock-Legal-Hold", "ON"},
		}).Header().Get("X-Amz-Version-Id")
		denied := c.put("denied", "1")
		deleted := c.put("deleted", "22")
		restored := c.put("restored", "333")
		replaced := c.put("uploaded", "4444")
		marker := c.remove("held")
		for _, key := range []string{"denied", "deleted", "restored", "uploaded"} {
			c.remove(key)
		}
		current := c.put("uploaded", "new")
		c.restore(trashapi.TrashedFile{FileVersion: trashapi.FileVersion{Key: "restored", Version: restored}}, false)

		request := func(key, version string) trashapi.EmptyTrashRequest {
			return trashapi.EmptyTrashRequest{File: &trashapi.FileVersion{Key: key, Version: version}}
		}
		c.callAdmin(403, c.session, "POST", myTrash+"/empty", request("deleted", deleted), nil)
		c.callAdmin(200, byOperator, "POST", "/v1/buckets/family/trash/emptiers",
			`{"allowed":true,"id":"user/anna"}`, nil)
		both := request("deleted", deleted)
		both.Before = c.Env.Wall()
		for _, in := range []trashapi.EmptyTrashRequest{both, request("uploaded", ""), request("uploaded", "?"),
			request("", deleted)} {
			c.callAdmin(400, c.session, "POST", myTrash+"/empty", in, nil)
		}

		for _, test := range []struct {
			key, version string
			want         trashapi.EmptiedTrash
		}{
			{"deleted", deleted, trashapi.EmptiedTrash{Files: 1, Bytes: 2}},
			{"deleted", deleted, trashapi.EmptiedTrash{}},
			{"restored", restored, trashapi.EmptiedTrash{}},
			{"uploaded", current, trashapi.EmptiedTrash{}},
			{"uploaded", replaced, trashapi.EmptiedTrash{Files: 1, Bytes: 4}},
			{"held", marker, trashapi.EmptiedTrash{}},
			{"held", held, trashapi.EmptiedTrash{Kept: 1}},
			{"denied", denied, trashapi.EmptiedTrash{Kept: 1}},
		} {
			var got trashapi.EmptiedTrash
			c.callAdmin(200, c.session, "POST", myTrash+"/empty", request(test.key, test.version), &got)
			if got != test.want {
				t.Errorf("deleting version %s of %s: got %+v, want %+v", test.version, test.key, got, test.want)
			}
		}
		c.expectTrash("denied held")
		c.expectContent("restored", "333")
		c.expectContent("uploaded", "new")
		if slices.ContainsFunc(c.listVersions(), func(v object.VersionEntry) bool { return v.Key == "deleted" }) {
			t.Error("the delete marker of the deleted file is left")
		}
		if !slices.ContainsFunc(c.audit, func(e audit.Entry) bool {
			return e.Object == "deleted" && e.Version == deleted && strings.Contains(e.Change, `"files":1`)
		}) {
			t.Error("the audit log does not name the deleted file")
		}
	})
}

// A file from before the trash has no version row until the rename's delete marker makes it the null version.
func TestRenameOfUnversionedFile(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		c.callAdmin(200, byOperator, "POST", "/v1/buckets", `{"name":"old","owner":"user/anna"}`, nil)
		c.expect(200, placeRequest{method: "PUT", target: "/old/a", body: "a"})
		c.callAdmin(200, byOperator, "PUT", "/v1/buckets/old/versioning", `{"enabled":true}`, nil)
		c.onNode(func(ctx context.Context, m *simworld.Machine) error {
			b, err := m.Node.Buckets().ByName(ctx, "old")
			if b.Trash = true; err == nil { // no new place is unversioned
				_, err = m.Node.Objects().Copier().Move(ctx, &b, object.MoveRequest{
					FromBucket: &b,
					From:       "a",
					To:         "b",
					Prepare:    func(source object.Info) ([]object.Header, error) { return source.Headers, nil },
				})
			}
			return err
		})
		c.expect(404, placeRequest{method: "GET", target: "/old/a?versionId=null"})
		c.expect(200, placeRequest{method: "GET", target: "/old/b"})
	})
}

// Members can delete versions only through the trash, so a Deny that depends on their tags must apply there.
func TestTrashObeysTagConditions(t *testing.T) {
	withPlaces(t, 1, "", func(c *placeCluster) {
		const denyTagged = `{"Version":"2012-10-17","Statement":{"Effect":"Deny","Resource":"*",` +
			`"Action":["s3:DeleteObjectVersion","s3:PutObject"],` +
			`"Condition":{"StringEquals":{"s3:ExistingObjectTag/keep":"yes"}}}}`
		putTagged := func(key string) {
			c.expect(200, placeRequest{
				method: "PUT",
				target: "/family/" + key,
				body:   "tagged",
				header: []string{"X-Amz-Tagging", "keep=yes"},
			})
		}
		putTagged("a")
		c.remove("a")
		c.put("b", "plain")
		putTagged("b")
		c.callAdmin(200, byOperator, "POST", "/v1/buckets/family/trash/emptiers",
			`{"allowed":true,"id":"user/anna"}`, nil)
		c.callAdmin(200, byOperator, "POST", "/v1/identities/user%2Fanna",
			peopleapi.IdentityChange{Policy: new(denyTagged)}, nil)
		c.sleep(time.Second)

		files := c.expectTrash("a b~")
		if got := c.restore(files[1], true); !strings.Contains(got, "may not") {
			t.Errorf("restoring over a tagged file: %q", got)
		}
		for _, in := range []trashapi.EmptyTrashRequest{{File: &files[0].FileVersion}, {Before: c.Env.Wall()}} {
			var out trashapi.EmptiedTrash
			c.callAdmin(200, c.session, "POST", myTrash+"/empty", in, &out)
			if out.Kept != 1 {
				t.Errorf("%+v: got %+v, want one file kept", in, out)
			}
		}
		c.expectTrash("a")
	})
}
