package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/backupapi"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/core/node"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/service/alert"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
	"granary/netsim"
	"granary/sim/sched"
	"granary/sim/world"
)

// tryPost sends an admin request, and returns the error response, or "" after a success.
func (c *client) tryPost(path string, in any) string {
	c.t.Helper()
	var body []byte
	if in != nil {
		body, _ = json.Marshal(in)
	}
	if status, text := sendAdminRequest(c.t, c.w, c.at, "POST", path, string(body), nil); status != http.StatusOK {
		return text
	}
	return ""
}

// post sends an admin request that must fail with an error code, or succeed if that is empty.
func (c *client) post(path string, in any, code string) {
	c.t.Helper()
	if got := c.tryPost(path, in); !strings.Contains(got, code) || (got == "") != (code == "") {
		c.t.Fatalf("POST %s: %q, want %q", path, got, code)
	}
}

func initRequestFor(b backupapi.Backup, run string, nodes int) clusterapi.InitRequest {
	return clusterapi.InitRequest{
		Params:      layoutapi.Params{Replicas: nodes},
		From:        b.Origin(run),
		InitialRole: clusterapi.InitialRole{Zone: "first", Capacity: 1 << 30},
	}
}

// initFromBackup returns a client of a new cluster that is restoring the run "first". Its clocks are a minute ahead of
// c's, and its founder has crashed right after creating it.
func (c *client) initFromBackup(b backupapi.Backup, nodes int, mutants ...string) *client {
	c.t.Helper()
	w := newUnjoinedMachines(c.t, 2, nodes, membership.BuildInfo{Level: membership.LevelMax}, mutants...)
	restored, founder := &client{t: c.t, w: w, key: c.key}, w.Machines[0]
	restored.post("/v1/init", initRequestFor(b, "first", nodes), "")
	w.Kill(founder)
	w.mustRun(c.t, time.Second)
	w.Boot(founder)
	w.mustRun(c.t, 10*time.Second)
	for _, m := range w.Machines[1:] {
		w.runAsClient(c.t, func(ctx context.Context) error { return w.JoinVia(ctx, m, founder, w.InitialRole(m)) })
		if !m.Node.Cluster().Origin().IsRestoring() {
			c.t.Fatalf("%s has joined without learning of the restore", m.Name)
		}
	}
	w.mustRun(c.t, c.w.Sched.Now()+time.Minute)
	return restored
}

func (c *client) restoreEntries(b backupapi.Backup, prepare bool) {
	c.t.Helper()
	for _, entry := range b.Entries {
		entry.Prepare = prepare
		c.post("/v1/backup/restore", entry, "")
	}
}

func (c *client) backUpConfig() backupapi.Backup {
	return answerOf[backupapi.Backup](c, "GET", "/v1/backup", "")
}

// countRefusals returns how many of the six endpoints for clients respond with status 503, summed over all nodes.
func (c *client) countRefusals() (count int) {
	for _, m := range c.w.Machines {
		c.w.runAsClient(c.t, func(ctx context.Context) error {
			return c.w.RunOn(ctx, m, func(ctx context.Context, n *node.Node) error {
				api := n.Admin(admin.Config{ProcessInfo: c.w.ProcessInfoForTest(m), Ready: n.Ready})
				paths := []string{"/photos", "/?Action=GetCallerIdentity", "/photos", "/", "/v1/my/buckets", "/readyz"}
				for i, h := range []http.Handler{n.S3(), n.S3(), n.K2V(), n.WebsiteHandler(), api.ForMembers(),
					api.WithTokenAuth()} {
					resp := httptest.NewRecorder()
					h.ServeHTTP(resp, httptest.NewRequestWithContext(ctx, "GET", paths[i], nil))
					if resp.Code == http.StatusServiceUnavailable {
						count++
					}
				}
				return nil
			})
		})
	}
	return count
}

// Only an unfinished restore of the same run is resumed. Every node refuses clients until it has finished, and serves
// them afterwards, even if it was offline at the time.
func TestRestoreState(t *testing.T) {
	_, old := withBucket(t, threeSites(1))
	b := old.backUpConfig()
	old.post("/v1/init", initRequestFor(b, "first", 3), "already_in_cluster")
	old.post("/v1/backup/restore", b.Entries[0], "not_restoring")
	old.post("/v1/backup/finish", backupapi.FinishRestoreRequest{}, "not_restoring")
	if all := b.Credentials(); len(all) != 1 || !strings.Contains(all[0].Name, string(old.key.ID)) {
		t.Errorf("the backup revives %v", all)
	}

	for _, mutant := range sched.MutantsToTest("backup: a restoring cluster serves clients",
		"backup: a finished restore is resumed") {
		c := old.initFromBackup(b, 3, mutant)
		c.post("/v1/init", initRequestFor(b, "first", 3), "restore_in_progress")
		c.post("/v1/init", initRequestFor(b, "second", 3), "already_in_cluster")
		c.post("/v1/merge/confirm", nil, "restore_in_progress")
		c.post("/v1/backup/restore", backupapi.BackupEntry{Bucket: "undecodable"}, "is invalid")
		c.restoreEntries(b, false)
		refusals := c.countRefusals()
		if !hasWarning(t, c.w, 2, "--incomplete") {
			t.Error("the status shows no way forward")
		}

		c.w.Kill(c.w.Machines[2])
		c.post("/v1/backup/finish", backupapi.FinishRestoreRequest{}, "")
		c.at = 1
		c.expect(200, "PUT", "/photos/new", nil)
		c.post("/v1/backup/finish", backupapi.FinishRestoreRequest{Incomplete: true}, "not_restoring")
		c.w.Boot(c.w.Machines[2])
		c.w.mustRun(t, time.Minute)
		if n := c.countRefusals(); n > 0 {
			t.Errorf("%d endpoints refuse clients after the restore", n)
		}
		c.post("/v1/backup/restore", b.Entries[0], "not_restoring")
		again := c.tryPost("/v1/init", initRequestFor(b, "first", 3))
		if safe := refusals == 3*6 && strings.Contains(again, "already_in_cluster"); safe != (mutant == "") {
			t.Errorf("mutant %q: %d refusals during the restore; another init: %s", mutant, refusals, again)
		}

		rehearsal := c.backUpConfig()
		c.post("/v1/merge/confirm", nil, "")
		if successor := c.backUpConfig(); rehearsal.Continues(b.Cluster) || !successor.Continues(b.Cluster) {
			t.Errorf("it continues %q before the confirmation, and %q after it", rehearsal.RestoredFrom,
				successor.RestoredFrom)
		}
	}
}

// A restored cluster deletes and sends nothing until it is confirmed. Replication then sends new objects, but leaves
// the destination's newer objects and its K2V items alone. An incomplete restore does not replicate at all.
func TestRestoredClusterAwaitsConfirmation(t *testing.T) {
	w, old := withBucket(t, threeSites(1))
	old.expect(200, "PUT", "/photos/restored", []byte("older"))
	old.expect(200, "PUT", "/photos/expired", []byte("older"))
	remote, err := w.MakeBucket("there")
	old.ok(err)
	old.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		_, err := s.SetPrivateWebhook(ctx, b, bucket.NotificationRule{URL: "http://hook/"}, false)
		return errors.Join(err, s.SetReplication(ctx, b, &bucket.ReplicationTarget{
			Endpoint:    "http://s3.example.org",
			K2VEndpoint: "http://k2v",
			Bucket:      "there",
			Region:      world.Region,
			Key:         string(remote.ID),
			Secret:      remote.Secret,
			Deletions:   true,
		}))
	}))
	answerOf[json.RawMessage](old, "PUT", "/v1/alerts/phone", `{"url":"`+alertURL+`"}`)
	b := old.backUpConfig()

	for _, mutant := range sched.MutantsToTest("backup: a rehearsal pauses nothing",
		"backup: restored items are replicated") {
		c := old.initFromBackup(b, 1, mutant)
		e := &externalStore{w: c.w, fails: func(*http.Request) (int, bool) { return 0, false }}
		var events, items, alerts int
		c.w.Outside["s3.example.org"] = e
		c.w.Outside["hook"] = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { events++ })
		c.w.Outside["k2v"] = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { items++ })
		c.w.ReceiveAlert = func(context.Context, *world.Machine, string, alert.Message) error { alerts++; return nil }

		c.restoreEntries(b, true)
		c.restoreVersions("photos", w.versions(t, "photos"), "older")
		c.insertReplicatedItem()
		c.restoreEntries(b, false)
		c.post("/v1/backup/finish", backupapi.FinishRestoreRequest{}, "")
		there := &client{t: t, w: c.w, key: remote}
		there.expect(200, "PUT", "/there/restored", []byte("newer"))
		there.expect(200, "PUT", "/there/expired", []byte("newer"))
		c.expect(200, "PUT", "/photos/new", []byte("new"))
		c.w.mustRun(t, 5*time.Minute)
		paused := len(e.log)+events+alerts == 0 && c.w.Machines[0].IsPausedForTest() &&
			hasWarning(t, c.w, 0, "rehearsal")
		c.expect(204, "DELETE", "/photos/expired", nil)
		if paused {
			c.post("/v1/merge/confirm", nil, "")
			c.w.mustRun(t, 15*time.Minute)
			if events != 2 || !hasWarning(t, c.w, 0, "replicates only objects that change") {
				t.Errorf("mutant %q: %d events, or no warning about the partial replication", mutant, events)
			}
		}

		if safe := paused && items == 0; safe != (mutant == "") {
			t.Errorf("mutant %q: paused: %t; %d requests for items", mutant, paused, items)
		}
		there.expectBody("/there/restored", "newer")
		there.expectBody("/there/expired", "newer")
		there.expectBody("/there/new", "new")
		if alerts == 0 || c.w.Machines[0].IsPausedForTest() {
			t.Errorf("mutant %q: %d alerts after the confirmation", mutant, alerts)
		}
	}

	c := old.initFromBackup(b, 1)
	c.restoreEntries(b, false)
	c.post("/v1/backup/finish", backupapi.FinishRestoreRequest{Incomplete: true}, "")
	c.post("/v1/merge/confirm", nil, "")
	c.expect(200, "PUT", "/photos/new", nil)
	if next := c.backUpConfig(); next.Continues(b.Cluster) || c.readPhotos().Replication != nil {
		t.Error("an incomplete restore continues the backup, or replicates")
	}
	c.post("/v1/backup/runs", backupapi.RunReport{Destination: "/disk", Event: backupapi.RunFailed}, "")
	if !hasWarning(t, c.w, 0, "the last backup to /disk failed") {
		t.Error("the first backup after a restore fails without a warning")
	}
}

// restoreVersions writes listed versions, which all have the given content, as the restore of a backup does.
func (c *client) restoreVersions(name string, versions []object.VersionEntry, content string) {
	c.ok(c.w.WithBucket(name, func(ctx context.Context, _ *bucket.Store, b bucket.Bucket) error {
		objects := c.w.Machines[0].Node.Objects()
		for _, v := range slices.Backward(versions) {
			plan, err := objects.Restorer().PlanRestore(ctx, &b, object.ExportedVersion{VersionEntry: v},
				object.RestoreExact)
			if err == nil {
				_, err = objects.Restorer().Restore(ctx, plan, strings.NewReader(content))
			}
			if err != nil {
				return err
			}
		}
		return nil
	}))
}

// Restored versions have new IDs, but are not sent to their destination again, even after a second restore.
func TestRestoredVersionsAreRecognized(t *testing.T) {
	enableVersioning := func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		return s.SetVersioning(ctx, b, bucket.Versioned)
	}
	w, c, e := newReplicatedBucket(t, 1, true, func(w *testWorld) {
		err := errors.Join(w.WithBucket("photos", enableVersioning), w.WithBucket("there", enableVersioning))
		if err != nil {
			t.Fatal(err)
		}
	})
	c.expect(204, "DELETE", "/photos/from-before", nil)
	c.expect(200, "PUT", "/photos/from-before", []byte("old"))
	e.settle(t)

	want := w.versions(t, "there")
	target := c.readPhotos().Replication
	from := "photos"
	for _, name := range []string{"first", "second"} {
		_, err := w.MakeBucket(name)
		c.ok(errors.Join(err, w.WithBucket(name, enableVersioning)))
		c.restoreVersions(name, w.versions(t, from), "old")
		from, e.log = name, nil
		c.ok(w.WithBucket(name, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			return s.SetReplication(ctx, b, target)
		}))
		w.mustRun(t, 3*time.Minute)
		log := strings.Join(e.log, "\n")
		if got := w.versions(t, "there"); !reflect.DeepEqual(got, want) || !strings.Contains(log, "from-before") {
			t.Fatalf("the %s restore leaves %d versions there, want %d:\n%s", name, len(got), len(want), log)
		}
	}
}

func (c *client) readPhotos() (photos bucket.Bucket) {
	c.ok(c.w.WithBucket("photos", func(_ context.Context, _ *bucket.Store, b bucket.Bucket) error {
		photos = b
		return nil
	}))
	return photos
}

func TestRecreatedBucketRevivesNoAccess(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	lock := bucket.ObjectLock{Mode: bucket.Governance, Days: 3}
	c.ok(w.WithBucket("photos", func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		public, err := policy.Parse("photos", `{"Statement":[{"Effect":"Allow","Principal":"*",`+
			`"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"}]}`)
		_, link := s.Identities().PutKey(ctx, identity.Key{
			Parent:  c.key.ID,
			Expires: w.Env.Wall().Add(time.Hour),
			Share:   &identity.Share{Bucket: "photos", BucketCreated: b.Created.UnixMilli()},
		})
		_, quota := s.SetQuota(ctx, b, func(q *bucket.Quota) { q.Bytes = 7 })
		return errors.Join(err, link, quota, s.SetPolicy(ctx, b, public), s.SetVersioning(ctx, b, bucket.Versioned),
			s.SetObjectLock(ctx, b, lock), s.SetLifecycle(ctx, b, lifecycle.Rules{{ID: "old", Days: 9}}))
	}))
	b := c.backUpConfig()
	entry := b.Entries[len(b.Entries)-1]
	expectTarget := func(c *client, want backupapi.RestoreTarget) {
		t.Helper()
		body, _ := json.Marshal(entry)
		got := answerOf[backupapi.RestoreTarget](c, "POST", "/v1/backup/inspect", string(body))
		if want.RetentionMode != "" {
			want.RetainUntil = got.RetainUntil
			if left := got.RetainUntil.Sub(c.w.Env.Wall()); left.Round(time.Hour) != 3*24*time.Hour {
				t.Errorf("restored objects would be retained for %v, want three days", left)
			}
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("the target is %+v, want %+v", got, want)
		}
	}
	for _, c := range []*client{c, restoreIntoNewCluster(c)} {
		expectTarget(c, backupapi.RestoreTarget{
			Exists:        true,
			Public:        []string{"its policy", "1 share link"},
			Expiry:        []string{`lifecycle rule "old"`},
			RetentionMode: "GOVERNANCE",
		})
	}

	c.post("/v1/backup/recreate", entry, "bucket_exists")
	c.expect(204, "DELETE", "/photos", nil)
	expectTarget(c, backupapi.RestoreTarget{RetentionMode: "GOVERNANCE"})
	c.ok(w.Do(time.Minute, func(ctx context.Context) error {
		return w.RunOn(ctx, w.Machines[0], func(ctx context.Context, n *node.Node) error {
			_, err := n.Buckets().Create(ctx, "photos", c.key.ID)
			return err
		})
	}))
	expectTarget(c, backupapi.RestoreTarget{
		Exists:      true,
		CreatedAnew: true,
		Lacks:       []string{"versioning", "default retention", "quota"},
	})
	c.expect(204, "DELETE", "/photos", nil)
	c.post("/v1/backup/recreate", entry, "")
	expectTarget(c, backupapi.RestoreTarget{Exists: true, CreatedAnew: true, RetentionMode: "GOVERNANCE"})
	c.expect(403, "GET", "/photos", nil)
	if got := c.readPhotos(); got.Quota.Bytes != 7 || *got.ObjectLock != lock || got.Versioning != bucket.Versioned {
		t.Errorf("the recreated bucket is %+v", got)
	}
}

// A failed, killed or overdue run is reported until the next complete one, and a long run is not.
func TestBackupLog(t *testing.T) {
	const (
		started   = backupapi.RunStarted
		completed = backupapi.RunCompleted
		failed    = backupapi.RunFailed
	)
	steps := []struct {
		event, destination string
		wait               time.Duration
		want               string // kinds of warnings
	}{
		{failed, "/typo", 0, ""}, {started, "/disk", 0, ""}, {failed, "/disk", 0, "backup-failed"},
		{completed, "/disk", 0, ""},
		{failed, "/disk", 0, "backup-failed"}, {started, "/disk", 0, "backup-failed"}, {completed, "/disk", 0, ""},
		{started, "/disk", 40 * time.Minute, ""}, {started, "/disk", 40 * time.Minute, ""},
		{started, "/disk", 61 * time.Minute, "backup-failed"},
		{completed, "/disk", 11 * 24 * time.Hour, "backup-overdue"},
		{completed, "/disk", 0, ""}, {failed, "/typo", 0, "backup-failed"},
	}
	for _, mutant := range sched.MutantsToTest("backup: a killed run stays running",
		"backup: a start clears the failure") {
		o := world.DefaultOptions(1, netsim.UniformTopology("alone", 1, 1, netsim.Path{}, netsim.Path{}))
		o.Replicas = 1
		w, c := withBucket(t, o, mutant)
		var faults []string
		for i, step := range steps {
			c.post("/v1/backup/runs", backupapi.RunReport{
				Destination: step.destination,
				Event:       step.event,
				Repository:  "r",
				Run:         fmt.Sprint(i),
			}, "")
			w.Kill(w.Machines[0])
			w.mustRun(t, step.wait+time.Second)
			w.Boot(w.Machines[0])
			w.mustRun(t, 10*time.Second)
			s, got := answerOf[statusapi.Status](c, "GET", "/v1/status", ""), ""
			for _, warning := range s.Warnings {
				if strings.HasPrefix(warning.Kind, "backup") {
					got += warning.Kind
				}
			}
			if got != step.want || s.Backup.LastComplete.IsZero() != (i < 3) {
				faults = append(faults, fmt.Sprintf("step %d: warnings %q, summary %q", i, got, s.Backup.Text))
			}
		}
		if (faults == nil) != (mutant == "") {
			t.Errorf("mutant %q: %q", mutant, faults)
		}
	}
}

// Runs are recorded for each repository, and are known to all nodes until they are forgotten.
func TestBackupDestinations(t *testing.T) {
	w, c := withBucket(t, threeSites(1))
	report := func(repository, run string) {
		c.post("/v1/backup/runs", backupapi.RunReport{
			Destination: "/disk",
			Event:       backupapi.RunCompleted,
			Repository:  repository,
			Run:         run,
		}, "")
	}
	expectRuns := func(want ...string) {
		t.Helper()
		c.at = (c.at + 1) % len(w.Machines)
		var got []string
		for _, d := range answerOf[backupapi.Destinations](c, "GET", "/v1/backup/runs", "").Destinations {
			got = append(got, d.LastRun)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the last runs are %q, want %q", got, want)
		}
	}
	expectRuns()
	report("even", "2")
	expectRuns("2")
	report("odd", "3")
	report("even", "4")
	expectRuns("4", "3")
	c.post("/v1/backup/forget", backupapi.ForgetRequest{Destination: "/disk"}, "")
	expectRuns()
	c.post("/v1/backup/forget", backupapi.ForgetRequest{Destination: "/disk"}, "no_such_backup_destination")
}
