package integration

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/core/rt/outbound"
	"granary/sim/world"
)

const day = 24 * time.Hour

// loginWithWriteLimit is like loginNextWeek, but the server counts its writes down from *left, and fails all
// further ones.
func (s *scene) loginWithWriteLimit(left *int) *mail.Account {
	limit := func(next outbound.Client) doer {
		return func(r *http.Request) (*http.Response, error) {
			if query := r.URL.Query(); r.Method == http.MethodGet || query.Has("search") || query.Has("poll_range") {
				return next.Do(r)
			}
			*left--
			if *left < 0 {
				return &http.Response{StatusCode: http.StatusForbidden, Body: http.NoBody}, r.Body.Close()
			}
			return next.Do(r)
		}
	}
	c := s.MailConfig(s.Env, 0, s.Key)
	c.ConfirmedDate = func() time.Time { return s.Env.Wall().Add(8 * day) }
	c.K2V.HTTP, c.S3.HTTP = limit(c.K2V.HTTP), limit(c.S3.HTTP)
	return must(mail.New(s.Env, c).Login(s.ctx, world.MailAddress, world.MailPassword))
}

// TestUnreferencedMessagesAreKept lets the store lose the log of a mailbox. Its messages must survive garbage
// collection, including one that was moved there, until the user restores or purges them.
func TestUnreferencedMessagesAreKept(t *testing.T) {
	play(t, func(s *scene) {
		a, raw := s.loginAtNewServer(), s.bucket()
		s.add(a, "Archive", "Subject: appended")
		s.add(a, mail.Inbox, "Subject: moved", "Subject: expunged", "Subject: kept")
		inbox := s.open(a, mail.Inbox)
		must(inbox.StoreFlags(s.ctx, uids(1, 1), mail.AddFlags, mail.Deleted))
		second(a.Move(s.ctx, inbox, "Archive", inbox.View().Messages.Slice()[:1]))
		must(inbox.Expunge(s.ctx, uids(2, 2)))
		must(raw.K2V.DeleteBatch(s.ctx, []client.DeleteRange{{PK: "box/2"}}))
		must(raw.S3.Put(s.ctx, "raw/"+mail.BlobID{}.String(), nil, strings.NewReader("x"), 1))

		later := must(s.loginNextWeek())
		check(later.CollectGarbage(s.ctx))
		var subjects []string
		for _, m := range must(later.ListUnreferenced(s.ctx)) {
			subjects = append(subjects, m.Subject)
		}
		s.want("unreferenced", subjects, []string{"", "appended", "moved"})

		for _, want := range []int{2, 0} {
			restored, _, err := later.RestoreUnreferenced(s.ctx, "Sent")
			s.want("restored", must(restored, err), want)
		}
		s.want("Sent", s.show(later, "Sent"), "1 Subject: appended, 2 Subject: moved")
		s.want("kept by the purge", second(later.PurgeUnreferenced(s.ctx)), 0)
		s.want("objects", s.countObjects(raw, "raw/"), 3)
	}, "mail: absence counts as evidence", "mail: a move counts as a deletion")
}

// TestVeryLateEntryHasContent delays the log entry of a failed delivery beyond the retention, as if its only
// replica had been offline. Neither a purge in the first hour nor garbage collection may delete its content.
func TestVeryLateEntryHasContent(t *testing.T) {
	play(t, func(s *scene) {
		var writes []rowWrite
		server := s.observeRows(0, "m", func(w rowWrite) bool {
			writes = append(writes, w)
			return len(writes) == 1
		})
		s.want("the delivery fails", s.deliver(server, "late") != nil, true)
		s.want("kept by the purge", second(s.loginAtNewServer().PurgeUnreferenced(s.ctx)), 1)
		check(must(s.loginNextWeek()).CollectGarbage(s.ctx))
		s.send(writes[1])
		s.want("INBOX", s.show(s.login(1), mail.Inbox), "1 late")
	}, "mail: absence counts as evidence")
}

// TestCollectionInterruptedAtEveryWrite checks that the next collection finishes the work, and drops the records.
func TestCollectionInterruptedAtEveryWrite(t *testing.T) {
	playWithMutants(t, func(s *scene) {
		a, raw := s.loginAtNewServer(), s.bucket()
		inbox := s.open(a, mail.Inbox)
		for writes, finished := 0, false; !finished; writes++ {
			must(a.CreateMailbox(s.ctx, "Work", ""))
			s.addAndCheckpoint(a, "Work", "deleted")
			check(a.DeleteMailbox(s.ctx, "Work"))
			uid := s.add(a, mail.Inbox, "expunged")[0]
			must(inbox.Sync(s.ctx))
			must(inbox.Expunge(s.ctx, uids(uid, uid)))

			finished = s.loginWithWriteLimit(new(writes)).CollectGarbage(s.ctx) == nil
			check(must(s.loginNextWeek()).CollectGarbage(s.ctx))
			objects, records := s.countObjects(raw, "raw/"), mail.ExpungedRecordsForTest(must(inbox.Sync(s.ctx)))
			require(objects+records == 0, "after %d writes, %d objects and %d records remain", writes, objects, records)
			s.want("restored", must(a.RestoreDeleted(s.ctx, time.Time{})), 0)
		}
	})
}

// TestCheckpointKeepsExpiredExpunges writes a checkpoint between the end of the retention and the collection.
func TestCheckpointKeepsExpiredExpunges(t *testing.T) {
	play(t, func(s *scene) {
		a, raw := s.loginAtNewServer(), s.bucket()
		s.add(a, mail.Inbox, "expunged")
		must(s.open(a, mail.Inbox).Expunge(s.ctx, uids(1, 1)))
		later := must(s.loginNextWeek())
		s.addAndCheckpoint(later, mail.Inbox, "kept")
		check(later.CollectGarbage(s.ctx))
		s.want("objects", s.countObjects(raw, "raw/"), 1)
	}, "mail: any checkpoint drops expired expunges")
}

// TestCollectedMessageStaysExpunged interrupts a collection after it has deleted a message. Neither the loss of
// the expunge's log row nor a restore with a longer retention may bring the message back without its content.
func TestCollectedMessageStaysExpunged(t *testing.T) {
	play(t, func(s *scene) {
		a, raw := s.loginAtNewServer(), s.bucket()
		s.add(a, mail.Inbox, "expunged")
		must(s.open(a, mail.Inbox).Expunge(s.ctx, uids(1, 1)))
		row := must(raw.K2V.ReadBatch(s.ctx, []client.Search{{PK: "box/1", Prefix: "c"}}))[0].Items[0]
		for writes := 1; s.countObjects(raw, "raw/") > 0; writes++ {
			require(s.loginWithWriteLimit(new(writes)).CollectGarbage(s.ctx) != nil,
				"the collection was not interrupted")
		}
		must(raw.K2V.DeleteBatch(s.ctx, []client.DeleteRange{{PK: "box/1", Prefix: row.SortKey}}))
		a = s.loginAtNewServer()
		s.want("records", mail.ExpungedRecordsForTest(s.open(a, mail.Inbox).View()), 1)
		must(a.RestoreDeleted(s.ctx, time.Time{}))
		s.want("INBOX", s.show(a, mail.Inbox), "")
	}, "mail: a logged expunge is not repeated")
}

// TestEvidenceOutlastsMove deletes messages at the destination of a move before the move has removed them from
// its source. The records of the deletions expire first, and must be kept until those of the move expire too.
func TestEvidenceOutlastsMove(t *testing.T) {
	play(t, func(s *scene) {
		a, raw := s.loginAtNewServer(), s.bucket()
		s.add(a, mail.Inbox, "expunged", "deleted")
		inbox := s.open(a, mail.Inbox)
		list := inbox.View().Messages.Slice()
		second(a.Copy(s.ctx, "Trash", list[:1]))
		second(a.Copy(s.ctx, "Junk", list[1:]))
		must(s.open(a, "Trash").Expunge(s.ctx, uids(1, 1)))
		check(a.DeleteMailbox(s.ctx, "Junk"))
		s.skipTime(2 * day)
		must(mail.FinishMoveForTest(s.ctx, inbox, uids(1, 2)))

		s.skipTime(8 * day)
		check(a.CollectGarbage(s.ctx))
		s.want("objects while the move is retained", s.countObjects(raw, "raw/"), 2)
		check(must(s.loginNextWeek()).CollectGarbage(s.ctx))
		s.want("objects afterwards", s.countObjects(raw, "raw/"), 0)
	}, "mail: evidence is dropped while a move is retained")
}

// TestDeletingDamagedMailboxResumesCollection checks that an unreadable mailbox is purged, but not its messages.
func TestDeletingDamagedMailboxResumesCollection(t *testing.T) {
	play(t, func(s *scene) {
		a, raw := s.loginAtNewServer(), s.bucket()
		s.addAndCheckpoint(a, "Sent", "one")
		check(raw.S3.Delete(s.ctx, must(raw.S3.List(s.ctx, "state/", "")).Versions[0].Key, ""))
		later := must(s.loginNextWeek())
		s.want("the collection fails", later.CollectGarbage(s.ctx) != nil, true)
		check(a.DeleteMailbox(s.ctx, "Sent"))
		check(later.CollectGarbage(s.ctx))
		s.want("unreferenced", len(must(a.ListUnreferenced(s.ctx))), 1)
	})
}

// TestAbandonedUploadIsDeleted appends to a mailbox that another server has replaced, so that the message is
// uploaded twice. The large message is uploaded before its UID claim, and the small one concurrently.
func TestAbandonedUploadIsDeleted(t *testing.T) {
	play(t, func(s *scene) {
		a, b := s.loginAtNewServer(), s.loginAtNewServer()
		for _, text := range []string{"small", strings.Repeat("x", 1<<20+1)} {
			check(b.DeleteMailbox(s.ctx, "Sent"))
			must(b.CreateMailbox(s.ctx, "Sent", ""))
			s.add(a, "Sent", text)
			s.sleep(time.Second)
			s.want("the message is intact", s.show(b, "Sent") == "1 "+text, true)
			s.want("unreferenced", len(must(b.ListUnreferenced(s.ctx))), 0)
		}
	})
}

// TestDeliveryInProgressIsNotRestored restores between the upload of a message and the write of its entry.
func TestDeliveryInProgressIsNotRestored(t *testing.T) {
	play(t, func(s *scene) {
		a, writes := s.loginAtNewServer(), 0
		server := s.observeRows(0, "m", func(rowWrite) bool {
			writes++
			if writes == 2 {
				s.want("skipped", second(a.RestoreUnreferenced(s.ctx, "Sent")), 1)
			}
			return true
		})
		check(s.deliver(server, "once"))
		s.want("INBOX", s.show(a, mail.Inbox), "1 once")
		s.want("Sent", s.show(a, "Sent"), "")
	})
}

// TestFailedClaimLeavesNoUpload rejects every write to the log.
func TestFailedClaimLeavesNoUpload(t *testing.T) {
	play(t, func(s *scene) {
		server := s.observeRows(0, "m", func(rowWrite) bool { return false })
		s.want("the delivery fails", s.deliver(server, "refused") != nil, true)
		s.sleep(time.Second)
		s.want("objects", s.countObjects(s.bucket(), "raw/"), 0)
	})
}
