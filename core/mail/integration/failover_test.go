package integration

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/contentapi"
	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/sim/testtier"
	"granary/sim/world"
)

// forwardTo returns a handler that sends the requests of nodes back into the cluster, unless refuse is true.
func forwardTo(to client.HTTPDoer, refuse func(*http.Request) bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil || refuse(r) {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		resp, err := to.Do(r)
		if err != nil {
			panic(http.ErrAbortHandler)
		}
		maps.Copy(w.Header(), resp.Header)
		w.WriteHeader(resp.StatusCode)
		_, _ = io.Copy(w, resp.Body)
	})
}

// TestReplicationAndPromotion replicates a user's bucket. Whenever a message's log row is written to the
// replica, the content must be there (safety). After an outage, the replica must converge to the same items
// (liveness). A promotion must change UIDVALIDITY, and drop the rows whose key is missing. An export of
// the bucket must import to the same items.
func TestReplicationAndPromotion(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		c, a := s.MailConfig(s.Env, 1, s.Key), s.login(0)
		source := c.K2V
		replica := c.K2V
		objects := c.S3
		source.Bucket = must(s.Stores[0].Users(s.ctx))[0].Bucket
		replica.Bucket = "replica"
		objects.Name = "replica"
		check(objects.CreateBucket(s.ctx))
		down := false
		stored := 0
		ahead := false
		s.Outside["s3.example.org"] = forwardTo(c.S3.HTTP, func(r *http.Request) bool {
			if r.Method == "PUT" && strings.Contains(r.URL.Path, "/raw/") {
				_ = s.Env.Sleep(r.Context(), 8*time.Second)
				stored++
			}
			return false
		})
		s.Outside["k2v.example.org"] = forwardTo(c.K2V.HTTP, func(*http.Request) bool { return down })
		s.add(a, mail.Inbox, "one")
		for _, value := range []string{"a", "", "b"} {
			must(source.Insert(s.ctx, "other", "concurrent", "", client.Value(value)))
		}
		m, configured := s.Machines[0], rt.NewFuture[struct{}](s.Env)
		m.Env.Go("configure replication", func() {
			b, err := m.Node.Buckets().ByName(m.Env.Background(), source.Bucket)
			if err == nil {
				err = m.Node.Replicator().SetDestination(m.Env.Background(), b, &bucket.ReplicationTarget{
					Endpoint:    "http://s3.example.org",
					K2VEndpoint: "http://k2v.example.org",
					Bucket:      "replica",
					Region:      world.Region,
					Key:         string(s.Key.ID),
					Secret:      s.Key.Secret,
				})
			}
			configured.Set(struct{}{}, err)
		})
		must(configured.Get(s.ctx))
		copier := replica
		copier.Replicates = true
		check(copier.Replace(s.ctx, []client.Entry{{PK: "other", SK: "stale", Values: []client.Value{{1}}}}))
		export := func(c client.Client) string {
			var b strings.Builder
			must(c.Export(s.ctx, &b))
			return b.String()
		}
		converge := func() {
			for range 90 {
				s.sleep(2 * time.Second)
				rows, _, err := replica.ReadPage(s.ctx, "box/1", "")
				ahead = ahead || (len(rows) > 0 && stored == 0)
				if check(err); export(source) == export(replica) {
					return
				}
			}
			require(false, "the replica has\n%s, want\n%s", export(replica), export(source))
		}
		converge()
		require(!ahead, "a log row arrived before its message")
		down = true
		s.add(a, mail.Inbox, "two")
		inbox := s.open(a, mail.Inbox)
		check(mail.CheckpointForTest(s.ctx, inbox)) // deletes a row
		s.sleep(20 * time.Second)
		down = false
		converge()

		imported := source
		imported.Bucket, objects.Name = "imported", "imported"
		check(objects.CreateBucket(s.ctx))
		must(imported.Insert(s.ctx, "other", "concurrent", "", client.Value("replaced")))
		for range 2 {
			must(imported.Import(s.ctx, strings.NewReader(export(source))))
		}
		s.sleep(3 * time.Second) // for the index
		s.want("an imported export", export(imported), export(source))

		down = true
		_, before := s.readAllMail(a)
		check(a.AddImportReceipts(s.ctx, []mail.ImportReceipt{{1}}))
		s.want("import receipts", len(must(a.ListImportReceipts(s.ctx))), 1)
		check(s.deliver(s.newServer(), "three"))
		keys, _, err := source.ReadPage(s.ctx, "keys", "")
		check(err)
		check(source.Replace(s.ctx, []client.Entry{{PK: "keys", SK: keys[len(keys)-1].SortKey}}))
		inbox.Close()
		problems := must(s.newServer().Promote(s.ctx))[0].Problems
		promoted := s.loginAtNewServer()
		s.want("import receipts after the promotion", len(must(promoted.ListImportReceipts(s.ctx))), 0)
		got, after := s.readAllMail(promoted)
		s.want("promoted", []any{len(problems), got, after > before}, []any{1, []string{"one ", "two "}, true})
	}, "replication: items do not wait for objects")
}

// itemReplication is a pair of buckets, of which the first can replicate its items to the second.
type itemReplication struct {
	*scene
	source, replica client.Client
}

// newItemReplication creates the buckets. The replica's K2V endpoint fails the requests for which refuse is
// true.
func newItemReplication(s *scene, refuse func(*http.Request) bool) itemReplication {
	c := s.MailConfig(s.Env, 1, s.Key)
	r := itemReplication{s, c.K2V, c.K2V}
	r.source.Bucket, r.replica.Bucket = "source", "replica"
	for _, c.S3.Name = range []string{"source", "replica"} {
		check(c.S3.CreateBucket(s.ctx))
	}
	s.Outside["s3.example.org"] = forwardTo(c.S3.HTTP, refuseNone)
	s.Outside["k2v.example.org"] = forwardTo(c.K2V.HTTP, refuse)
	return r
}

func refuseNone(*http.Request) bool { return false }

func (r itemReplication) write(c client.Client, pk, sk string, values ...client.Value) {
	check(c.Replace(r.ctx, []client.Entry{{PK: pk, SK: sk, Values: values}}))
}

func (r itemReplication) expectReplica(want string) {
	r.sleep(3 * time.Minute)
	var got []string
	for _, pk := range []string{"added", "copied", "deleted", "overwritten"} {
		items, _, err := r.replica.ReadPage(r.ctx, pk, "")
		check(err)
		for _, item := range items {
			got = append(got, fmt.Sprintf("%s/%s%s", pk, item.SortKey, item.LiveValues()))
		}
	}
	r.want("the replica", strings.Join(got, " "), want)
}

// setTarget starts the replication. A target with another path is compared in full, as after a restart.
func (r itemReplication) setTarget(path string) {
	m, done := r.Machines[0], rt.NewFuture[struct{}](r.Env)
	m.Env.Go("configure replication", func() {
		b, err := m.Node.Buckets().ByName(m.Env.Background(), "source")
		done.Set(struct{}{}, errors.Join(err, m.Node.Buckets().SetReplication(m.Env.Background(), b,
			&bucket.ReplicationTarget{
				Endpoint:    "http://s3.example.org",
				K2VEndpoint: "http://k2v.example.org" + path,
				Bucket:      "replica",
				Region:      world.Region,
				Key:         string(r.Key.ID),
				Secret:      r.Key.Secret,
			})))
	})
	must(done.Get(r.ctx))
}

// A source that returns after a failover neither overwrites nor deletes the items that applications have written at
// the replica. It still replaces its own copies, however late they have arrived.
func TestFailoverKeepsNewerItems(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		down, overtakes := false, true
		var r itemReplication
		r = newItemReplication(s, func(req *http.Request) bool {
			if overtakes && req.URL.RawQuery == "" { // the first value's copy arrives after the second was written
				overtakes = false
				r.write(r.source, "copied", "a", client.Value("2"))
				s.sleep(2 * time.Second)
			}
			return down
		})
		r.write(r.source, "copied", "a", client.Value("1"))
		r.setTarget("")
		r.expectReplica("copied/a[2]")
		for _, pk := range []string{"added", "deleted", "overwritten"} {
			r.write(r.source, pk, "a", client.Value("1"))
		}
		r.expectReplica("added/a[1] copied/a[2] deleted/a[1] overwritten/a[1]")

		down = true
		r.write(r.source, "copied", "a")
		r.write(r.source, "deleted", "a")
		r.write(r.source, "overwritten", "a", client.Value("backlog"))
		s.sleep(10 * time.Second)
		r.write(r.replica, "added", "b", client.Value("new"))
		r.write(r.replica, "deleted", "a", client.Value("new"))
		r.write(r.replica, "overwritten", "a", client.Value("new"))
		down = false
		const kept = "added/a[1] added/b[new] deleted/a[new] overwritten/a[new]"
		r.expectReplica(kept)
		r.setTarget("/")
		r.expectReplica(kept)

		// Later writes at the source win.
		r.write(r.source, "overwritten", "a", client.Value("again"))
		r.write(r.source, "deleted", "a", client.Value("new"))
		r.write(r.source, "deleted", "a")
		r.expectReplica("added/a[1] added/b[new] overwritten/a[again]")
	})
}

// An item that is kept holds back neither the writes nor the deletions of its partition key.
func TestNewerItemHoldsNothingBack(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		r := newItemReplication(s, refuseNone)
		for _, sk := range []string{"a", "b", "c"} {
			r.write(r.source, "copied", sk, client.Value("1"))
		}
		s.sleep(10 * time.Second)
		r.write(r.replica, "copied", "a", client.Value("new"))
		r.setTarget("")
		r.expectReplica("copied/a[new] copied/b[1] copied/c[1]")
		r.write(r.source, "copied", "b", client.Value("2"))
		r.write(r.source, "copied", "c")
		r.expectReplica("copied/a[new] copied/b[2]")

		r.write(r.replica, "copied", "a")
		r.expectReplica("copied/a[1] copied/b[2]")
	})
}

// While an item is kept, only that one is tried again. A comparison would also refill the other.
func TestKeptItemIsRetriedAlone(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		r := newItemReplication(s, refuseNone)
		r.write(r.source, "copied", "a", client.Value("1"))
		r.write(r.source, "copied", "b", client.Value("1"))
		s.sleep(10 * time.Second)
		r.write(r.replica, "copied", "a", client.Value("new"))
		r.setTarget("")
		r.expectReplica("copied/a[new] copied/b[1]")
		r.write(r.replica, "copied", "b")
		r.write(r.replica, "copied", "a")
		r.expectReplica("copied/a[1]")
	})
}

// Setting the same destination again sends the items that it has lost.
func TestRepeatedCommandRefillsItems(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		r := newItemReplication(s, refuseNone)
		r.write(r.source, "copied", "a", client.Value("1"))
		r.setTarget("")
		r.expectReplica("copied/a[1]")
		r.write(r.replica, "copied", "a")
		r.expectReplica("")

		m, done := s.Machines[0], rt.NewFuture[struct{}](s.Env)
		m.Env.Go("repeat the command", func() {
			b, err := m.Node.Buckets().ByName(m.Env.Background(), "source")
			if err == nil {
				err = m.Node.Replicator().SetDestination(m.Env.Background(), b, b.Replication)
			}
			done.Set(struct{}{}, err)
		})
		must(done.Get(s.ctx))
		r.expectReplica("copied/a[1]")
	})
}

// The kept items of a partition key are tried again even if one batch cannot return them all.
func TestLargeKeptItemsAreRetried(t *testing.T) {
	testtier.SkipSlow(t)
	playWithMutants(t, func(s *scene) {
		r := newItemReplication(s, refuseNone)
		var kept []client.Entry
		for i := range 2 + k2v.AnswerLimit/k2v.ValueMax {
			r.write(r.source, "large", fmt.Sprint(i), make(client.Value, k2v.ValueMax))
			kept = append(kept, client.Entry{PK: "large", SK: fmt.Sprint(i), Values: []client.Value{{1}}})
		}
		s.sleep(10 * time.Second)
		check(r.replica.Replace(s.ctx, kept))
		r.setTarget("")
		s.sleep(time.Minute)
		r.write(r.replica, "large", "0")
		s.sleep(90 * time.Second)
		items, _, err := r.replica.ReadPage(s.ctx, "large", "")
		check(err)
		r.want("the first item", fmt.Sprint(items[0].SortKey, " ", len(items[0].LiveValues()[0])),
			fmt.Sprint("0 ", k2v.ValueMax))
	})
}

// After a replica was restored from its backup, replication replaces its own copies, but no write of an
// application.
func TestRestoredReplicaCatchesUp(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		r := newItemReplication(s, refuseNone)
		for _, pk := range []string{"copied", "deleted", "overwritten"} {
			r.write(r.source, pk, "a", client.Value("1"))
		}
		r.setTarget("")
		r.expectReplica("copied/a[1] deleted/a[1] overwritten/a[1]")
		r.write(r.replica, "overwritten", "a", client.Value("new"))

		var backup []contentapi.Item
		api := s.AdminClient(s.Machines[0])
		for q, more := (contentapi.ItemsQuery{Bucket: "replica"}), true; more; more = q.Cursor != "" {
			var page contentapi.ItemsPage
			check(admin.ExportItems.Call(s.ctx, api, q, &page))
			backup, q.Cursor = append(backup, page.Items...), page.Next
		}
		r.write(r.source, "copied", "a", client.Value("2"))
		r.write(r.source, "deleted", "a")
		r.write(r.replica, "overwritten", "a")
		r.expectReplica("copied/a[2]")

		q := contentapi.RestoreItemsQuery{Bucket: "replica", Mode: object.RestoreReplace}
		must(admin.RestoreItems.Upload(s.ctx, api, q, bytes.NewReader(must(json.Marshal(backup)))))
		r.setTarget("/")
		r.expectReplica("copied/a[2] overwritten/a[new]")
	})
}

// A comparison marks the copies of an earlier release, so that they can be deleted without a tombstone. It
// does not mark an application's value that was copied to the source, with or without a mark.
func TestComparisonMarksOldCopies(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		r := newItemReplication(s, refuseNone)
		toSource, toReplica := r.source, r.replica
		toSource.Replicates, toReplica.Replicates = true, true
		r.write(r.source, "copied", "a", client.Value("1"))
		r.write(r.replica, "overwritten", "a", client.Value("new"))
		s.sleep(10 * time.Second)
		r.write(r.replica, "copied", "a", client.Value("1"))
		r.write(r.source, "overwritten", "a", client.Value("new"))
		r.write(r.replica, "added", "a", client.Value("new"))
		r.write(toSource, "added", "a", client.Value("new"))
		r.setTarget("")
		r.expectReplica("added/a[new] copied/a[1] overwritten/a[new]")

		// A comparison sends these deletions, which have no time, once the tombstones are purged.
		err := toReplica.Replace(s.ctx, []client.Entry{{PK: "copied", SK: "a"}, {PK: "added", SK: "a"},
			{PK: "overwritten", SK: "a"}})
		s.want("a deletion is refused", err != nil, true)
		r.expectReplica("added/a[new] overwritten/a[new]")
	})
}
