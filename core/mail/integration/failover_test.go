package integration

import (
	"bytes"
	"io"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/rt"
	"granary/core/store/bucket"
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
		must(replica.Insert(s.ctx, "other", "only there", "", client.Value("x")))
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
		check(s.deliver(s.newServer(), "three"))
		keys, _, err := source.ReadPage(s.ctx, "keys", "")
		check(err)
		check(source.Replace(s.ctx, []client.Entry{{PK: "keys", SK: keys[len(keys)-1].SortKey}}))
		inbox.Close()
		problems := must(s.newServer().Promote(s.ctx))[0].Problems
		got, after := s.readAllMail(s.loginAtNewServer())
		s.want("promoted", []any{len(problems), got, after > before}, []any{1, []string{"one ", "two "}, true})
	}, "replication: items do not wait for objects")
}
