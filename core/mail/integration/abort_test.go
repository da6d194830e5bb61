package integration

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/mail"
	"granary/sim/world"
)

func isConditionalClaimWrite(r *http.Request) bool {
	return r.Header.Get("If-Match") != "" && strings.HasPrefix(r.URL.Query().Get("sort_key"), "m")
}

// stallDelivery starts to deliver "slow" up to its commit, and then delivers "fast". finish lets the first delivery
// continue, and returns its result.
func (s *scene) stallDelivery() (finish func() error) {
	sender, resume := s.paused(0, "m", 2)
	var err error
	delivered := s.beside(2*time.Second, func() error { err = s.deliver(sender, "slow"); return nil })
	check(s.deliver(s.Stores[1], "fast"))
	return func() error {
		resume()
		delivered()
		return err
	}
}

// wantNoRenumbering checks the INBOX, in which no UID may have been expunged.
func (s *scene) wantNoRenumbering(want string) {
	a := s.login(1)
	s.want("INBOX", s.show(a, mail.Inbox), want)
	s.want("expunged UIDs", mail.ExpungedRecordsForTest(s.open(a, mail.Inbox).View()), 0)
}

// changeSlowDelivery lets one server show a slow delivery while another is about to record its UID as skipped. A
// client of the first then changes the message, and that change is slow too.
func (s *scene) changeSlowDelivery(change func(*mail.Mailbox, mail.UIDSet) (*mail.View, error)) {
	finishDelivery := s.stallDelivery()
	skipper, resumeSkip := s.paused(1, "c", 1)
	opened := s.openBeside(skipper)
	check(finishDelivery())

	isSlow := false
	server := s.faulty(2, func(r *http.Request) *http.Response {
		if isSlow && r.Method == "PUT" && strings.HasPrefix(r.URL.Query().Get("sort_key"), "c") {
			isSlow = false
			s.sleep(4 * time.Second)
		}
		return nil
	})
	a := must(server.Login(s.ctx, world.MailAddress, world.MailPassword))
	inbox := s.open(a, mail.Inbox)
	defer inbox.Close()
	list := inbox.View().Messages.Slice()
	uid := list[slices.IndexFunc(list, func(m mail.Message) bool { return s.read(a, m, 0, 9) == "slow" })].UID

	isSlow = true
	changed := s.beside(100*time.Millisecond, func() error {
		_, err := change(inbox, uids(uid, uid))
		return err
	})
	resumeSkip()
	opened()
	changed()
}

// An acknowledged change to a slowly delivered message stays. If the message were renumbered, the change would name
// its former UID.
func TestChangeToSlowDeliveryIsKept(t *testing.T) {
	t.Run("expunge", func(t *testing.T) {
		play(t, func(s *scene) {
			s.changeSlowDelivery(func(m *mail.Mailbox, uid mail.UIDSet) (*mail.View, error) {
				return m.Expunge(s.ctx, uid)
			})
			s.want("INBOX", s.show(s.login(1), mail.Inbox), "2 fast")
		}, "mail: a stalled claim is skipped")
	})
	t.Run("flag", func(t *testing.T) {
		play(t, func(s *scene) {
			s.changeSlowDelivery(func(m *mail.Mailbox, uid mail.UIDSet) (*mail.View, error) {
				return m.StoreFlags(s.ctx, uid, mail.AddFlags, mail.Seen)
			})
			s.want("INBOX", s.show(s.login(1), mail.Inbox), `2 fast, 3 slow \Seen`)
		}, "mail: a stalled claim is skipped")
	})
}

// A commit that precedes the abort stands, under its UID.
func TestCommitOvertakesItsAbort(t *testing.T) {
	play(t, func(s *scene) {
		finishDelivery := s.stallDelivery()
		reader, resumeAbort := s.paused(2, "m", 1)
		opened := s.openBeside(reader)
		check(finishDelivery())
		resumeAbort()
		opened()
		s.wantNoRenumbering("1 slow, 2 fast")
	})
}

// Once a checkpoint has deleted an aborted claim, its writer cannot tell the outcome. It must fail, and add nothing.
func TestAbortedClaimIsDeleted(t *testing.T) {
	play(t, func(s *scene) {
		finishDelivery := s.stallDelivery()
		s.checkpointTwice(s.open(s.login(2), mail.Inbox))
		code, _ := mail.SMTPReply(finishDelivery())
		s.want("the reply", code, 451)
		s.wantNoRenumbering("2 fast")
	})
}

// A poll is no snapshot, so it may show a commit without the lower claim that preceded it.
func TestClaimMissedByPollIsAborted(t *testing.T) {
	play(t, func(s *scene) {
		finishDelivery := s.stallDelivery()
		plain, isTorn := s.MailConfig(s.Env, 2, s.Key).K2V.HTTP, false
		reader := s.faulty(2, func(r *http.Request) *http.Response {
			if isTorn || !r.URL.Query().Has("poll_range") {
				return nil
			}
			isTorn = true
			answer := must(plain.Do(r))
			var poll struct { // without the marker, so that the next poll starts over
				Items []map[string]any `json:"items"`
			}
			check(json.NewDecoder(answer.Body).Decode(&poll))
			require(len(poll.Items) == 2, "the log has the rows %v", poll.Items)
			poll.Items = poll.Items[1:]
			answer.Body = io.NopCloser(bytes.NewReader(must(json.Marshal(poll))))
			return answer
		})
		s.want("before", s.show(must(reader.Login(s.ctx, world.MailAddress, world.MailPassword)), mail.Inbox), "2 fast")
		check(finishDelivery())
		s.wantNoRenumbering("2 fast, 3 slow")
	}, "mail: a gap is skipped without another read")
}

// A proxy sends a commit twice. One copy succeeds, and the writer gets the refusal of the other.
func TestRefusedCommitIsNotDoubled(t *testing.T) {
	play(t, func(s *scene) {
		plain, isRefused := s.MailConfig(s.Env, 0, s.Key).K2V.HTTP, false
		sender := s.faulty(0, func(r *http.Request) *http.Response {
			if isRefused || !isConditionalClaimWrite(r) {
				return nil
			}
			isRefused = true
			must(plain.Do(r))
			body := io.NopCloser(strings.NewReader(`{"code":"ConditionalRequestConflict"}`))
			return &http.Response{StatusCode: 409, Body: body}
		})
		code, _ := mail.SMTPReply(s.deliver(sender, "once"))
		s.want("the reply", code, 451)
		s.wantNoRenumbering("1 once")
	}, "mail: a refused commit is repeated unchecked")
}

// A proxy repeats the first write of a claim, which invalidates the token of its commit.
func TestRepeatedClaimIsReplaced(t *testing.T) {
	play(t, func(s *scene) {
		var writes []rowWrite
		sender := s.observeRows(0, "m", func(w rowWrite) bool {
			if writes = append(writes, w); len(writes) == 2 {
				s.send(writes[0])
			}
			return true
		})
		check(s.deliver(sender, "once"))
		s.wantNoRenumbering("2 once")
	})
}

// withLongKeywords returns n messages, of which four fill a claim.
func withLongKeywords(n int) []mail.MessageToAppend {
	var keywords []string
	for i := range 250 {
		keywords = append(keywords, fmt.Sprintf("%0100d", i))
	}
	return slices.Repeat([]mail.MessageToAppend{{Bytes: []byte("slow"), Flags: mail.FlagsOf(keywords...)}}, n)
}

// If the second claim of a command fails, the messages of the first must not stay.
func TestFailedCommandAddsNothing(t *testing.T) {
	play(t, func(s *scene) {
		commits := 0
		server := s.faulty(0, func(r *http.Request) *http.Response {
			if isConditionalClaimWrite(r) {
				if commits++; commits == 2 {
					return &http.Response{StatusCode: 503, Body: http.NoBody}
				}
			}
			return nil
		})
		a, other := must(server.Login(s.ctx, world.MailAddress, world.MailPassword)), s.login(1)
		s.want("UIDs", len(second(other.Append(s.ctx, mail.Inbox, withLongKeywords(6)...))), 6)
		inbox := s.open(a, mail.Inbox)
		list := inbox.View().Messages.Slice()

		wantFailure := func(info mail.MailboxInfo, added []mail.UID, err error) {
			s.want("failed at the second commit", []any{err != nil, commits, len(added)}, []any{true, 2, 0})
			s.want(info.Name, s.show(other, info.Name), "")
			s.wantCopies("slow", 6)
			commits = 0
		}
		wantFailure(a.Append(s.ctx, "Drafts", withLongKeywords(6)...))
		wantFailure(a.Copy(s.ctx, "Sent", list))
		wantFailure(a.Move(s.ctx, inbox, "Archive", list))
	})
}
