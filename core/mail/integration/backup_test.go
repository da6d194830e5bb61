package integration

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

// memoryArchive is a mail.Archive in memory.
type memoryArchive map[string][]byte

func (m memoryArchive) Put(_ context.Context, name string, content []byte) error {
	m[name] = content
	return nil
}

func (m memoryArchive) Get(_ context.Context, name string) ([]byte, error) { return m[name], nil }

func (m memoryArchive) List(_ context.Context, folder string) (names []string, err error) {
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if path.Dir(name) == folder {
			names = append(names, path.Base(name))
		}
	}
	return names, nil
}

func (m memoryArchive) Delete(_ context.Context, name string) error {
	delete(m, name)
	return nil
}

// playWithMutants runs a story that fails through check. It must pass as it is, and fail with each mutant.
func playWithMutants(t *testing.T, story func(*scene), mutants ...string) {
	testtier.SkipSlow(t)
	for _, mutant := range sched.MutantsToTest(mutants...) {
		o := world.ThreeZoneOptions(1, 2*time.Millisecond)
		if mutant != "" {
			o.Sched.Mutants = []string{mutant}
		}
		w, err := world.NewMailWorld(o)
		if err != nil {
			t.Fatal(err)
		}
		err = w.Do(time.Hour, func(ctx context.Context) (err error) {
			defer func() {
				p := recover()
				if f, ok := p.(failure); ok {
					err = f.error
				} else if p != nil {
					panic(p)
				}
			}()
			story(&scene{w, t, ctx, t.Errorf})
			return nil
		})
		if w.Close(); (err == nil) != (mutant == "") {
			t.Errorf("mutant %q: %v", mutant, err)
		} else if err != nil {
			t.Logf("mutant %q: %v", mutant, err)
		}
	}
}

func require(ok bool, format string, args ...any) {
	if !ok {
		check(fmt.Errorf(format, args...))
	}
}

// newServer returns a mail server without cached state or background work.
func (s *scene) newServer() *mail.Store { return mail.New(s.Env, s.MailConfig(s.Env, 0, s.Key)) }

func (s *scene) loginAtNewServer() *mail.Account {
	return must(s.newServer().Login(s.ctx, world.MailAddress, world.MailPassword))
}

// readAllMail returns the text and flags of all messages, sorted, and the highest UIDVALIDITY.
func (s *scene) readAllMail(a *mail.Account) (all []string, validity uint32) {
	boxes := must(a.Mailboxes(s.ctx))
	for i, v := range must(a.SyncMailboxes(s.ctx, boxes)) {
		validity = max(validity, boxes[i].UIDValidity)
		for _, m := range v.Messages.Slice() {
			all = append(all, fmt.Sprint(s.read(a, m, 0, 1<<20), " ", m.Flags))
		}
	}
	slices.Sort(all)
	return all, validity
}

// onlyResult returns the result for the only user, which must have no problems.
func onlyResult(results []mail.TransferResult, err error) mail.TransferResult {
	require(err == nil && len(results) == 1 && len(results[0].Problems) == 0, "results %+v, error %v", results, err)
	return results[0]
}

// interruptible returns a server that calls step before each K2V request, and between the first search of a
// batch and the others, since a batch is not atomic.
func (s *scene) interruptible(step func()) *mail.Store {
	plain := s.MailConfig(s.Env, 0, s.Key).K2V
	return s.faulty(0, func(r *http.Request) *http.Response {
		if step(); !r.URL.Query().Has("search") {
			return nil
		}
		var searches, results []json.RawMessage
		check(json.NewDecoder(r.Body).Decode(&searches))
		for i, part := range [][]json.RawMessage{searches[:1], searches[1:]} {
			if len(part) == 0 {
				break
			} else if i > 0 {
				step()
			}
			var found []json.RawMessage
			check(json.Unmarshal(must(plain.DoRaw(s.ctx, "POST", r.URL.RequestURI(), nil,
				must(json.Marshal(part)))).Body, &found))
			results = append(results, found...)
		}
		return &http.Response{StatusCode: 200, Body: io.NopCloser(bytes.NewReader(must(json.Marshal(results))))}
	})
}

// Steps of a backup: the first that concerns the mailboxes, and the last of the first two rounds.
const (
	firstMailboxStep = 5
	firstRoundEnd    = 12
	secondRoundEnd   = 20
)

// checkBackupAtEveryStep takes one backup for each step up to last, and calls disturb at that step. Every backup
// must finish (liveness). After the loss of the account, every snapshot must restore the mail as it was before or
// after the disturbance, under a new UIDVALIDITY (safety). Only a moved message may be duplicated.
func (s *scene) checkBackupAtEveryStep(last int, prepare, disturb func(), moves bool) {
	archive, a := memoryArchive{}, s.login(0)
	var times []time.Time
	var wants [][2][]string
	var issued uint32
	for at := firstMailboxStep; at <= last; at++ {
		prepare()
		var want [2][]string
		want[0], _ = s.readAllMail(a)
		steps := 0
		r := onlyResult(s.interruptible(func() {
			if steps++; steps == at {
				disturb()
			}
		}).BackUp(s.ctx, archive, 0))
		require(steps >= at, "the backup had only %d steps", steps)
		want[1], issued = s.readAllMail(a)
		times, wants = append(times, r.Snapshot), append(wants, want)
	}
	for i, at := range times {
		check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
		onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{At: at}))
		restored := s.loginAtNewServer()
		got, _ := s.readAllMail(restored)
		if moves {
			got = slices.Compact(got)
		}
		require(slices.Equal(got, wants[i][0]) || slices.Equal(got, wants[i][1]),
			"step %d: restored %q, want one of %q", firstMailboxStep+i, got, wants[i])
		for _, box := range must(restored.Mailboxes(s.ctx)) {
			require(box.UIDValidity > issued, "%s has UIDVALIDITY %d, after %d", box.Name, box.UIDValidity, issued)
		}
	}
}

// moveAll moves all messages between two mailboxes, on a server that has to create a content key.
func (s *scene) moveAll(from, to string) {
	a := s.loginAtNewServer()
	m := s.open(a, from)
	defer m.Close()
	second(a.Move(s.ctx, m, to, m.View().Messages.Slice()))
}

// TestBackupDuringMove checks that a backup loses no message that moves to a mailbox which it has already read.
func TestBackupDuringMove(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		second(s.login(0).Append(s.ctx, mail.Inbox, mail.MessageToAppend{Bytes: []byte("one"), Flags: mail.Seen}))
		s.checkBackupAtEveryStep(firstRoundEnd, func() { s.moveAll(mail.Inbox, "Archive") },
			func() { s.moveAll("Archive", mail.Inbox) }, true)
	}, "mail: a backup reads each mailbox once", "mail: a backup reads the keys first",
		"mail: a restore keeps UIDVALIDITY")
}

// TestBackupDuringCheckpoints checks that a backup is consistent although checkpoints delete the rows and the
// checkpoint that it is reading.
func TestBackupDuringCheckpoints(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		// Checkpoints go on listing recent changes, which would make stale rows harmless. To this server, all are old.
		config := s.MailConfig(s.Env, 0, s.Key)
		config.ConfirmedDate = func() time.Time { return s.Env.Wall().Add(2 * time.Hour) }
		a := must(mail.New(s.Env, config).Login(s.ctx, world.MailAddress, world.MailPassword))
		s.add(a, mail.Inbox, "one")
		inbox := s.open(a, mail.Inbox)
		inbox.Close()
		s.checkBackupAtEveryStep(secondRoundEnd, func() {
			v := must(inbox.Expunge(s.ctx, uids(2, 1<<20)))
			check(mail.CheckpointForTest(s.ctx, inbox))
			for range 2 {
				second(a.Copy(s.ctx, mail.Inbox, v.Messages.Slice()[:1]))
			}
			must(inbox.Sync(s.ctx))
			must(inbox.StoreFlags(s.ctx, uids(2, 1<<20), mail.AddFlags, mail.Flagged))
		}, func() {
			must(inbox.StoreFlags(s.ctx, uids(2, 1<<20), mail.ReplaceFlags, mail.Seen))
			check(errors.Join(mail.CheckpointForTest(s.ctx, inbox), mail.CheckpointForTest(s.ctx, inbox)))
		}, false)
	}, "mail: a backup does not compare the pointers")
}

// TestBackupDuringPurge deletes and purges a mailbox that the backup has read, and that an earlier purge has marked.
func TestBackupDuringPurge(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		archive := memoryArchive{}
		a := s.login(0)
		c := s.MailConfig(s.Env, 0, s.Key)
		must(a.CreateMailbox(s.ctx, "Old", ""))
		s.add(a, mail.Inbox, "kept")
		s.add(a, "Old", "one")
		s.add(a, "Old", "two")
		old := s.open(a, "Old")
		old.Close()
		must(old.StoreFlags(s.ctx, uids(1, 1), mail.AddFlags, mail.Deleted))
		must(old.Expunge(s.ctx, uids(1, 1)))
		purged, plain := must(a.PurgeDeleted(s.ctx)), c.S3.HTTP
		c.S3.HTTP = doer(func(r *http.Request) (*http.Response, error) {
			if r.URL.Query().Get("prefix") == "raw/" && purged == 1 {
				check(a.DeleteMailbox(s.ctx, "Old"))
				purged += must(a.PurgeDeleted(s.ctx))
			}
			return plain.Do(r)
		})
		onlyResult(mail.New(s.Env, c).BackUp(s.ctx, archive, 1))

		check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
		onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))
		got, _ := s.readAllMail(s.loginAtNewServer())
		require(purged == 2 && slices.Equal(got, []string{"kept "}), "purged %d, and restored %q", purged, got)
	}, "mail: a backup ignores a purge")
}

// TestBackupLifecycle checks incremental backups, pruning, an interrupted restore, damage in the archive, and a
// server that keeps running across a restore.
func TestBackupLifecycle(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		archive, a := memoryArchive{}, s.login(1)
		s.add(a, mail.Inbox, "one")
		first := onlyResult(s.newServer().BackUp(s.ctx, archive, 0))
		deep := strings.Repeat("d/", 40) + "d" // beyond the first block of IDs, and too new for the index
		must(a.CreateMailbox(s.ctx, deep, ""))
		s.add(a, deep, "two")
		r := onlyResult(s.newServer().BackUp(s.ctx, archive, 1))
		s.want("incremental", []int{r.Messages, r.Copied, len(archive)}, []int{2, 1, 4})
		_, err := s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{At: first.Snapshot})
		s.refused("a pruned snapshot", err, mail.ErrNoUser)
		s.add(a, mail.Inbox, "after the backup")
		r = onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))
		s.want("an existing account is skipped", r.Snapshot.IsZero(), true)

		check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
		failing := s.faulty(0, func(r *http.Request) *http.Response {
			if r.URL.Query().Has("delete") {
				return &http.Response{StatusCode: 503, Body: http.NoBody}
			}
			return nil
		})
		s.want("interrupted", len(must(failing.Restore(s.ctx, archive, mail.RestoreOptions{}))[0].Problems), 1)
		code, _ := mail.SMTPReply(s.deliver(s.newServer(), "early"))
		s.want("delivery during a restore", code, 451)
		s.want("users during a restore", len(must(s.newServer().Users(s.ctx))), 1)
		onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))
		s.sleep(61 * time.Second)
		s.want("the old session has ended", a.PasswordValid(world.MailPassword), false)
		check(s.deliver(s.Stores[1], "three"))
		got, before := s.readAllMail(s.loginAtNewServer())
		s.want("restored", got, []string{"one ", "three ", "two "})
		check(s.login(1).Subscribe(s.ctx, deep, true))
		_, after := s.readAllMail(s.loginAtNewServer())
		s.want("UIDVALIDITY once the tree is stored", after, before)

		check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
		archive[r.Bucket+"/messages/"+must(archive.List(s.ctx, r.Bucket+"/messages"))[0]][40] ^= 1
		r = must(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))[0]
		got, _ = s.readAllMail(s.loginAtNewServer())
		s.want("damaged", []any{len(r.Problems), got}, []any{1, []string{"(gone) ", "two "}})
	})
}

// archiveWithoutDirectory fails to store snapshots of the directory.
type archiveWithoutDirectory struct{ memoryArchive }

func (a archiveWithoutDirectory) Put(ctx context.Context, name string, content []byte) error {
	if strings.HasPrefix(name, mail.DirectoryBucket+"/") {
		return io.ErrShortWrite
	}
	return a.memoryArchive.Put(ctx, name, content)
}

// TestFailedBackupPrunesNothing checks that the last complete backup can be restored after the next one has failed
// at its last step.
func TestFailedBackupPrunesNothing(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		archive, store := memoryArchive{}, s.newServer()
		check(s.deliver(store, "saved"))
		complete := onlyResult(store.BackUp(s.ctx, archive, 1))
		_, err := store.BackUp(s.ctx, archiveWithoutDirectory{archive}, 1)
		s.refused("the failed backup", err, io.ErrShortWrite)

		check(store.RemoveUser(s.ctx, world.MailAddress))
		onlyResult(store.Restore(s.ctx, archive, mail.RestoreOptions{At: complete.Snapshot}))
		s.want("INBOX", s.show(s.loginAtNewServer(), mail.Inbox), "1 saved")
	})
}

// TestBackupNamesDamagedMessages checks that a backup reports each message that the store has partly lost, and keeps
// every copy that it has of them.
func TestBackupNamesDamagedMessages(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		archive := memoryArchive{}
		a := s.login(0)
		c := s.MailConfig(s.Env, 0, s.Key)
		s.add(a, mail.Inbox, "archived")
		bucket := onlyResult(s.newServer().BackUp(s.ctx, archive, 1)).Bucket
		for _, text := range []string{"no object", "no summary", "lost block", "whole"} {
			s.add(a, mail.Inbox, text)
		}
		inbox := s.open(a, mail.Inbox)
		inbox.Close()
		blob := func(i int) string { return inbox.View().Messages.At(i).Blob.String() }

		objects, items := c.S3, c.K2V
		objects.Name, items.Bucket = bucket, bucket
		deleteSummary := func(i int) {
			must(items.DeleteBatch(s.ctx, []client.DeleteRange{{
				PK:         "summary/" + blob(i)[30:],
				Start:      blob(i),
				SingleItem: true,
			}}))
		}
		check(errors.Join(objects.Delete(s.ctx, "raw/"+blob(0), ""), objects.Delete(s.ctx, "raw/"+blob(1), "")))
		deleteSummary(2)
		s.sleep(time.Minute) // for the index

		r := must(mail.New(s.Env, c).BackUp(s.ctx, maps.Clone(archive), 1))[0]
		s.want("while a delivery may be running", []int{len(r.Problems), len(r.Notes)}, []int{2, 1})

		c.ConfirmedDate = func() time.Time { return s.Env.Wall().Add(2 * time.Hour) }
		c.S3.HTTP = doer(func(r *http.Request) (*http.Response, error) {
			if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, blob(3)) {
				return &http.Response{
					StatusCode: 500,
					Body:       io.NopCloser(strings.NewReader("<Error><Code>BlockLost</Code></Error>")),
				}, nil
			}
			return objects.HTTP.Do(r)
		})
		r = must(mail.New(s.Env, c).BackUp(s.ctx, archive, 1))[0]
		for i := range 5 {
			s.want(fmt.Sprint("message ", i, " is named"), strings.Contains(fmt.Sprint(r.Problems), blob(i)),
				i < 4 && i != 2)
		}
		s.want("a failed delivery is only noted", strings.Contains(fmt.Sprint(r.Notes), blob(2)), true)
		s.want("messages in the snapshot", r.Messages, 2)
		for _, name := range []string{bucket, mail.DirectoryBucket} {
			s.want("snapshots of "+name, len(must(mail.ListSnapshots(s.ctx, archive, name))), 2)
		}

		// Deleting the remains accepts the loss.
		deleteSummary(0)
		deleteSummary(1)
		c.S3.HTTP = objects.HTTP
		onlyResult(mail.New(s.Env, c).BackUp(s.ctx, maps.Clone(archive), 1))

		deleteSummary(4)
		s.sleep(time.Minute)
		later := maps.Clone(archive)
		r = must(mail.New(s.Env, c).BackUp(s.ctx, later, 1))[0]
		s.want("a saved message without its summary", strings.Contains(fmt.Sprint(r.Problems), blob(4)), true)

		// An interrupted collection leaves the same, so it must not fail every backup.
		for range 2 {
			r = onlyResult(mail.New(s.Env, c).BackUp(s.ctx, later, 1))
			s.want("it is still named", strings.Contains(fmt.Sprint(r.Notes), blob(4)), true)
			s.want("its copy is kept", later[bucket+"/messages/"+blob(4)] != nil, true)
		}
		check(objects.Delete(s.ctx, "raw/"+blob(4), ""))
		onlyResult(mail.New(s.Env, c).BackUp(s.ctx, later, 1))
		s.want("remains after its collection", len(must(later.List(s.ctx, bucket+"/reported"))), 0)

		check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
		onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))
		got, _ := s.readAllMail(s.loginAtNewServer())
		s.want("restored", slices.Compact(got), []string{"(gone) ", "archived ", "whole "})
	})
}

// TestRestoreKeepsRulesAndVacation checks that a restored account files mail and replies as before, and not
// again to a sender who has had the reply.
func TestRestoreKeepsRulesAndVacation(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		archive := memoryArchive{}
		a := s.login(0)
		away := mail.Vacation{Subject: "Away", Text: "Back soon"}
		rule := mail.Rule{Field: "List-Id", Mailbox: must(a.CreateMailbox(s.ctx, "Lists", "")).ID}
		check(errors.Join(a.AddRule(s.ctx, rule), a.SetVacation(s.ctx, away)))
		replies := func(sender string) bool {
			r := must(s.newServer().Recipient(s.ctx, world.MailAddress))
			return must(r.ClaimVacationReply(s.ctx, sender, []byte("To: "+world.MailAddress+"\r\n\r\n"))) != nil
		}
		s.want("a reply before the backup", replies("bob@example.net"), true)
		onlyResult(s.newServer().BackUp(s.ctx, archive, 0))
		check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
		onlyResult(s.newServer().Restore(s.ctx, archive, mail.RestoreOptions{}))
		check(errors.Join(s.deliver(s.newServer(), "List-Id: x\r\n\r\n"), s.deliver(s.newServer(), "X-Spam: Yes")))
		s.want("replies", []bool{replies("bob@example.net"), replies("carol@example.net")}, []bool{false, true})
		a = s.loginAtNewServer()
		s.want("settings", []any{must(a.Rules(s.ctx)), must(a.Vacation(s.ctx))}, []any{[]mail.Rule{rule}, away})
		s.want("filed", []int{s.count(a, "Lists"), s.count(a, "Junk")}, []int{1, 1})
	})
}

// TestOwnBucket checks the test of conditional writes, and that the cluster delivers to an account in the user's
// own bucket but never deletes it.
func TestOwnBucket(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		const bob = "bob@example.org"
		c := s.MailConfig(s.Env, 0, s.Key)
		c.Bucket, c.S3.Name = "bobs", "bobs"
		check(c.S3.CreateBucket(s.ctx))
		own := mail.New(s.Env, c)
		check(own.CheckConditionalWrites(s.ctx))
		for _, ignored := range []string{"If-Match", "If-None-Match"} {
			lax, inner := c, c.K2V
			lax.K2V.HTTP = doer(func(r *http.Request) (*http.Response, error) {
				h := http.Header{}
				for _, name := range []string{"If-Match", "If-None-Match"} {
					if value := r.Header.Get(name); value != "" && name != ignored {
						h.Set(name, value)
					}
				}
				a, err := inner.DoRaw(s.ctx, r.Method, r.URL.RequestURI(), h, must(io.ReadAll(r.Body)))
				return &http.Response{
					StatusCode: a.Status,
					Header:     a.Header,
					Body:       io.NopCloser(bytes.NewReader(a.Body)),
				}, err
			})
			s.refused(ignored, mail.New(s.Env, lax).CheckConditionalWrites(s.ctx), mail.ErrNoConditionalWrites)
		}
		s.refused("no account", s.Stores[0].AttachUser(s.ctx, bob, "bobs"), mail.ErrNoUser)
		must(own.InitAccount(s.ctx, bob, "secret"))
		_, err := own.InitAccount(s.ctx, bob, "other")
		s.refused("a second account", err, mail.ErrExists)
		s.refused("another address", s.Stores[0].AttachUser(s.ctx, "eve@example.org", "bobs"), mail.ErrInvalid)
		check(s.Stores[0].AttachUser(s.ctx, bob, "bobs"))
		check(must(s.Stores[1].Recipient(s.ctx, bob)).Deliver(s.ctx, []byte("hello")))
		check(s.Stores[0].RemoveUser(s.ctx, bob))
		s.want("INBOX", s.show(must(own.Login(s.ctx, bob, "secret")), mail.Inbox), "1 hello")
	})
}

// TestRemovedUserStaysRestorable checks that an older snapshot of the directory brings back a removed user, until it
// is pruned.
func TestRemovedUserStaysRestorable(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		const bob = "bob@example.org"
		archive, store := memoryArchive{}, s.newServer()
		must(store.AddUser(s.ctx, bob, "secret", 0))
		check(s.deliverTo(store, bob, "saved"))
		last := must(store.BackUp(s.ctx, archive, 2))[1]
		check(store.RemoveUser(s.ctx, bob))
		onlyResult(store.BackUp(s.ctx, archive, 2))

		pruned := maps.Clone(archive)
		onlyResult(store.BackUp(s.ctx, pruned, 1))
		s.want("snapshots", len(must(mail.ListSnapshots(s.ctx, pruned, mail.DirectoryBucket))), 1)

		onlyResult(store.Restore(s.ctx, archive, mail.RestoreOptions{Address: bob, At: last.Snapshot}))
		s.want("INBOX", s.show(must(s.newServer().Login(s.ctx, bob, "secret")), mail.Inbox), "1 saved")
	})
}

// TestArchiveHasExactObjects checks the premise of repairs in place: the archive yields every message and current
// checkpoint byte for byte, and nothing at all if its copy is damaged.
func TestArchiveHasExactObjects(t *testing.T) {
	play(t, func(s *scene) {
		s.addAndCheckpoint(s.login(0), mail.Inbox, "one", "two")
		archive, bucket := s.saveMail()
		stored := s.bucket().S3

		damaged := memoryArchive{}
		for name, content := range archive {
			damaged[name] = content[:len(content)-1]
		}

		for _, prefix := range []string{"raw/", "state/"} {
			objects := must(stored.List(s.ctx, prefix, "")).Versions
			require(len(objects) > 0, "the bucket has nothing under %s", prefix)
			for _, o := range objects {
				saved := must(mail.ReadArchivedObject(s.ctx, archive, bucket, o.Key))
				s.want("the copy of "+o.Key, saved, must(stored.Get(s.ctx, o.Key, 1<<20)))

				saved = must(mail.ReadArchivedObject(s.ctx, damaged, bucket, o.Key))
				s.want("the size of the damaged copy of "+o.Key, len(saved), 0)
			}
		}
	})
}
