package integration

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/mail"
	"granary/sim/world"
)

// TestDeletingInFullStore deletes mail in every way, and removes its content, while some or all replicas are full. The
// first one does not even accept the rows of other replicas.
func TestDeletingInFullStore(t *testing.T) {
	for full := 1; full <= 3; full++ {
		t.Run(fmt.Sprint(full), func(t *testing.T) {
			o := world.ThreeZoneOptions(1, roundTrip)
			o.Capacity = 1 << 20
			playIn(t, o, func(s *scene) { s.deleteInFullStore([]int64{66 << 20, 1 << 20, 1 << 20}[:full]) })
		})
	}
}

func (s *scene) deleteInFullStore(padding []int64) {
	raw := s.bucket()
	s.add(s.login(0), mail.Inbox, "moved", "copied", "expired", "kept")
	s.add(s.login(0), "Archive", "deleted")
	for i, bytes := range padding {
		s.Machines[i].MetadataPadding = bytes
	}
	s.sleep(10 * time.Second)
	if len(padding) > 1 {
		s.want("a delivery fails", s.deliver(s.Stores[0], "new") != nil, true)
		s.want("claims", len(must(raw.K2V.ReadBatch(s.ctx, []client.Search{{PK: "box/1"}}))[0].Items), 1)
	}

	a := s.loginAtNewServer() // it has no content key yet
	inbox := s.open(a, mail.Inbox)
	list := inbox.View().Messages.Slice()
	second(a.Move(s.ctx, inbox, "Trash", list[:1]))
	second(a.Copy(s.ctx, "Trash", list[1:2]))
	second(inbox.StoreFlagsIfUnchanged(s.ctx, uids(2, 2), mail.AddFlags, mail.Deleted, list[1].ModSeq))
	must(inbox.Expunge(s.ctx, uids(2, 2)))
	s.want("purged while in Trash", must(a.PurgeDeleted(s.ctx)), 0)
	must(s.open(a, "Trash").Expunge(s.ctx, uids(1, 2)))
	check(a.DeleteMailbox(s.ctx, "Archive"))
	s.want("purged", must(a.PurgeDeleted(s.ctx)), 3)
	before := must(inbox.Sync(s.ctx)).HighestModSeq
	must(a.PurgeDeleted(s.ctx))
	s.want("MODSEQ after a needless purge", must(inbox.Sync(s.ctx)).HighestModSeq, before)

	s.want("restored", must(a.RestoreDeleted(s.ctx, time.Time{})), 0)
	_, _, err := a.Copy(s.ctx, "Sent", list[:1])
	s.refused("copy of a purged message", err, mail.ErrNoMessage)

	must(inbox.Expunge(s.ctx, uids(3, 3)))
	check(must(s.loginNextWeek()).CollectGarbage(s.ctx))
	s.want("objects", s.countObjects(raw, "raw/"), 1)
	s.want("INBOX", s.show(a, mail.Inbox), "4 kept")
	check(s.Stores[0].RemoveUser(s.ctx, world.MailAddress))
}

// TestPurgeKeepsMessageThatChangesMailbox copies a message to a mailbox that the purge has already scanned, and
// expunges it before its own mailbox is scanned.
func TestPurgeKeepsMessageThatChangesMailbox(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(1)
		visits := 0
		previous := ""
		s.add(a, "Trash", "wanted")
		trash, info, err := a.OpenMailbox(s.ctx, "Trash")
		check(err)
		server := s.faulty(0, func(r *http.Request) *http.Response {
			_, box, ok := strings.Cut(r.URL.Path, "/box/")
			if !ok || box == previous {
				return nil
			}
			previous = box
			if box == fmt.Sprint(info.ID) {
				visits++
				if visits == 2 { // the first visit precedes the scan
					second(a.Copy(s.ctx, mail.Inbox, trash.View().Messages.Slice()))
					must(trash.Expunge(s.ctx, uids(1, 1)))
				}
			}
			return nil
		})
		must(must(server.Login(s.ctx, world.MailAddress, world.MailPassword)).PurgeDeleted(s.ctx))
		s.want("INBOX", s.show(a, mail.Inbox), "1 wanted")
	}, "mail: a purge covers deletions during its scan")
}

// TestCopyDuringPurge purges a message after a copy or restore has checked it, and before that writes its entry.
func TestCopyDuringPurge(t *testing.T) {
	play(t, func(s *scene) {
		other := s.login(1)
		s.add(other, "Trash", "copied", "restored", "kept")
		s.add(other, "Junk", "moved")
		var deleteOriginal func()
		server := s.faulty(0, func(r *http.Request) *http.Response {
			if f := deleteOriginal; f != nil && r.Method == http.MethodPut && strings.Contains(r.URL.Path, "/box/") {
				deleteOriginal = nil
				f()
				must(other.PurgeDeleted(s.ctx))
			}
			return nil
		})
		a := must(server.Login(s.ctx, world.MailAddress, world.MailPassword))
		trash, junk := s.open(a, "Trash"), s.open(a, "Junk")
		list := trash.View().Messages.Slice()

		deleteOriginal = func() { must(s.open(other, "Trash").Expunge(s.ctx, uids(1, 1))) }
		_, _, err := a.Copy(s.ctx, mail.Inbox, list[:1])
		s.refused("copy", err, mail.ErrNoMessage)

		deleteOriginal = func() { check(other.DeleteMailbox(s.ctx, "Junk")) }
		_, _, err = a.Move(s.ctx, junk, mail.Inbox, junk.View().Messages.Slice())
		s.refused("move", err, mail.ErrNoMessage)

		must(trash.Expunge(s.ctx, uids(2, 2)))
		deleteOriginal = func() {}
		_, err = a.RestoreDeleted(s.ctx, time.Time{})
		s.refused("restore", err, mail.ErrNoMessage)

		second(a.Move(s.ctx, trash, "Sent", list[2:]))
		must(other.PurgeDeleted(s.ctx))
		must(s.open(a, "Sent").Expunge(s.ctx, uids(1, 1)))
		s.want("restored after the purge", must(a.RestoreDeleted(s.ctx, time.Time{})), 1)
		n, problems, err := a.VerifyMessages(s.ctx)
		check(err)
		s.want("messages and problems", []int{n, len(problems)}, []int{1, 0})
	}, "mail: a copy ignores a purge")
}
