package integration

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"granary/core/mail"
	"granary/sim/world"
)

func (s *scene) saveMail() (archive memoryArchive, bucket string) {
	archive = memoryArchive{}
	return archive, onlyResult(s.newServer().BackUp(s.ctx, archive, 0)).Bucket
}

func (s *scene) expectMerge(a *mail.Account, archive mail.Archive, mailbox string, want mail.MergeResult) {
	s.t.Helper()
	s.want("the merge of "+mailbox, must(a.MergeBackup(s.ctx, archive, mail.MergeOptions{Mailbox: mailbox})), want)
}

// TestMergeAddsOnlyMissingMessages uses messages of one size and date, which only their text tells apart.
func TestMergeAddsOnlyMissingMessages(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(0)
		must(a.CreateMailbox(s.ctx, "Work/2020", ""))
		must(a.CreateMailbox(s.ctx, "Workshop", ""))
		check(a.Subscribe(s.ctx, "Work/2020", true))
		s.add(a, mail.Inbox, "kept", "move", "junk", "twin", "twin", "gone")
		s.add(a, "Workshop", "tool")
		inbox := s.open(a, mail.Inbox)
		original := inbox.View().Messages.Slice()
		check(mail.CheckpointForTest(s.ctx, inbox))
		must(inbox.Expunge(s.ctx, uids(6, 6)))
		second(a.Copy(s.ctx, "Work/2020", original[:1]))
		date := time.Date(2020, 2, 3, 4, 5, 6, 0, time.FixedZone("", 3600))
		flags := mail.FlagsOf(mail.Seen, mail.Deleted, "tax")
		second(a.Append(s.ctx, "Work/2020", mail.MessageToAppend{Bytes: []byte("old"), Date: date, Flags: flags}))
		archive, _ := s.saveMail()

		must(inbox.StoreFlags(s.ctx, uids(1, 1), mail.AddFlags, mail.Flagged))
		second(a.Move(s.ctx, inbox, "Archive", original[1:2]))
		second(a.Move(s.ctx, inbox, "Trash", original[2:3]))
		must(inbox.Expunge(s.ctx, uids(5, 5)))
		check(a.Subscribe(s.ctx, "Work/2020", false))
		check(a.DeleteMailbox(s.ctx, "Work/2020"))
		check(a.DeleteMailbox(s.ctx, "Workshop"))
		must(a.PurgeDeleted(s.ctx))
		second(a.Append(s.ctx, mail.Inbox, mail.MessageToAppend{Bytes: []byte("next"), Date: original[0].Date()}))
		must(a.RotateRootKey(s.ctx, "new password"))
		before := second(a.OpenMailbox(s.ctx, mail.Inbox))

		a = must(s.newServer().Login(s.ctx, world.MailAddress, "new password"))
		s.expectMerge(a, archive, "Work", mail.MergeResult{Restored: 2})
		s.want("the folder", s.show(a, "Work/2020"), `1 kept, 2 old \Seen tax`)
		s.want("the date", s.open(a, "Work/2020").View().Messages.At(1).Date().String(), date.String())
		s.want("the subscription", second(a.OpenMailbox(s.ctx, "Work/2020")).Subscribed, true)

		s.expectMerge(a, archive, "", mail.MergeResult{Restored: 3, Present: 4, Moved: 1, Deleted: 1})
		must(a.PurgeDeleted(s.ctx)) // the earlier deletions must not apply to the restored messages
		s.expectMerge(a, archive, "", mail.MergeResult{Present: 7, Moved: 1, Deleted: 1})
		s.want("the inbox", s.show(a, mail.Inbox), `1 kept \Flagged, 4 twin, 7 next, 8 junk, 9 twin`)
		s.want("its UIDVALIDITY", second(a.OpenMailbox(s.ctx, mail.Inbox)), before)

		_, err := s.newServer().Login(s.ctx, world.MailAddress, world.MailPassword)
		s.refused("the saved password", err, mail.ErrPassword)
		_, err = a.MergeBackup(s.ctx, archive, mail.MergeOptions{Mailbox: "Wor"})
		s.refused("an unknown mailbox", err, mail.ErrNoMailbox)
	})
}

func TestMergeIntoNewAccount(t *testing.T) {
	play(t, func(s *scene) {
		large := strings.Repeat("a message of many chunks, above the size of a batch\n", 17<<20/52)
		s.add(s.login(0), mail.Inbox, "small", large)
		archive, _ := s.saveMail()
		check(s.newServer().RemoveUser(s.ctx, world.MailAddress))
		must(s.newServer().AddUser(s.ctx, world.MailAddress, "new password", 0))

		a := must(s.newServer().Login(s.ctx, world.MailAddress, "new password"))
		_, err := a.MergeBackup(s.ctx, archive, mail.MergeOptions{FormerPassword: "new password"})
		s.refused("the new holder of the address", err, mail.ErrOtherKeys)
		must(a.MergeBackup(s.ctx, archive, mail.MergeOptions{FormerPassword: world.MailPassword}))
		s.want("the inbox is restored", s.show(a, mail.Inbox)+"\n" == "1 small, 2 "+large, true)
		_, err = s.newServer().Login(s.ctx, world.MailAddress, world.MailPassword)
		s.refused("the saved password", err, mail.ErrPassword)
	})
}

func TestMergeDespiteDamage(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(0)
		s.add(a, mail.Inbox, "lost in the store", "lost in both", "lost in the backup")
		messages := s.open(a, mail.Inbox).View().Messages.Slice()
		archive, bucket := s.saveMail()
		objects := s.MailConfig(s.Env, 0, s.Key).S3
		objects.Name = bucket
		for i := range 2 {
			check(objects.Delete(s.ctx, "raw/"+messages[i].Blob.String(), ""))
			delete(archive, bucket+"/messages/"+messages[i+1].Blob.String())
		}

		r := must(a.MergeBackup(s.ctx, archive, mail.MergeOptions{}))
		s.want("restored, present and failed", []int{r.Restored, r.Present, len(r.Problems)}, []int{1, 1, 1})
		s.want("the new copy", s.read(a, *s.open(a, mail.Inbox).View().Messages.At(3), 0, 99), "lost in the store")
	})
}

func TestMergeResumes(t *testing.T) {
	play(t, func(s *scene) {
		a, texts := s.login(0), make([]string, 103) // two batches
		for i := range texts {
			texts[i] = fmt.Sprint(i)
		}
		s.add(a, "Archive", texts...)
		want, _ := s.readAllMail(a)
		archive, _ := s.saveMail()
		check(a.DeleteMailbox(s.ctx, "Archive"))

		summaries := 0
		failing := s.faulty(0, func(r *http.Request) *http.Response {
			if r.Method == http.MethodPut && strings.Contains(r.URL.Path, "summary") {
				summaries++
			}
			if summaries > 101 {
				return &http.Response{StatusCode: http.StatusForbidden, Body: http.NoBody}
			}
			return nil
		})
		interrupted := must(failing.Login(s.ctx, world.MailAddress, world.MailPassword))
		_, err := interrupted.MergeBackup(s.ctx, archive, mail.MergeOptions{})
		s.want("the first attempt fails", err != nil, true)

		s.expectMerge(a, archive, "", mail.MergeResult{Restored: 3, Present: 100})
		got, _ := s.readAllMail(a)
		s.want("the mail", got, want)
	})
}

// A backup notices a deletion only when the content disappears, and then keeps the run before. That run already lists
// the messages as deleted, and must still return them.
func TestMergeOfMessagesDeletedBeforeBackup(t *testing.T) {
	play(t, func(s *scene) {
		a := s.login(0)
		must(a.CreateMailbox(s.ctx, "Work", ""))
		s.add(a, mail.Inbox, "purged", "expunged", "archived", "filed")
		inbox := s.open(a, mail.Inbox)
		original := inbox.View().Messages.Slice()
		must(inbox.Expunge(s.ctx, uids(1, 1)))
		must(a.PurgeDeleted(s.ctx))
		must(inbox.Expunge(s.ctx, uids(2, 2)))
		second(a.Move(s.ctx, inbox, "Archive", original[2:3]))
		second(a.Move(s.ctx, inbox, "Work", original[3:4]))
		check(a.DeleteMailbox(s.ctx, "Work"))
		archive, _ := s.saveMail()
		must(a.PurgeDeleted(s.ctx))

		s.expectMerge(a, archive, "", mail.MergeResult{Present: 1, Deleted: 2})
		all := mail.MergeOptions{IncludeDeleted: true}
		s.want("the merge", must(a.MergeBackup(s.ctx, archive, all)), mail.MergeResult{Restored: 2, Present: 1})
		s.want("its repetition", must(a.MergeBackup(s.ctx, archive, all)), mail.MergeResult{Present: 3})
		s.want("the inbox", s.show(a, mail.Inbox), "5 expunged")
		s.want("the folder", s.show(a, "Work"), "1 filed")
	})
}
