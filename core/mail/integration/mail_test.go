package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"granary/core/cluster/membership"
	"granary/core/mail"
	"granary/sim/sched"
	"granary/sim/testtier"
	"granary/sim/world"
)

const roundTrip = 100 * time.Millisecond

// scene is three mail servers in three zones, in a task of the simulator. Its methods end the test after a
// failure.
type scene struct {
	*world.MailWorld
	t   *testing.T
	ctx context.Context
	// errorf reports an unmet expectation.
	errorf func(format string, args ...any)
}

// failure carries an error out of a task.
type failure struct{ error }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func second[A, B any](_ A, b B, err error) B { return must(b, err) }

// play runs a story. In a build with mutants, the story must fail with each of the given ones.
func play(t *testing.T, story func(*scene), mutants ...string) {
	t.Helper()
	playIn(t, world.ThreeZoneOptions(1, roundTrip), story, mutants...)
}

// playInFormat1 is like play, but in a cluster whose upgrade is unfinished, so that the account has format 1.
func playInFormat1(t *testing.T, story func(*scene), mutants ...string) {
	t.Helper()
	o := world.ThreeZoneOptions(1, roundTrip)
	o.FeatureLevel = membership.Level7
	playIn(t, o, story, mutants...)
}

// playIn is like play, but for a cluster with the given options.
func playIn(t *testing.T, o world.Options, story func(*scene), mutants ...string) {
	t.Helper()
	testtier.SkipSlow(t, "TestChangesVisibleAcrossZones", "TestChangeToSlowDeliveryIsKept")
	t.Parallel()
	for _, mutant := range sched.MutantsToTest(mutants...) {
		if mutant == "" {
			playOnce(t, o, story, t.Errorf)
			continue
		}
		detected := false
		if playOnce(t, o, story, func(string, ...any) { detected = true }, mutant); !detected {
			t.Errorf("the mutant %q was not detected", mutant)
		}
	}
}

func playOnce(t *testing.T, o world.Options, story func(*scene), errorf func(string, ...any), mutants ...string) {
	t.Helper()
	o.Sched.Mutants = mutants
	o.PauseAntiEntropy = true
	w, err := world.NewMailWorld(o)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	err = w.Do(30*24*time.Hour, func(ctx context.Context) (err error) {
		defer func() {
			if p := recover(); p != nil {
				f, ok := p.(failure)
				if err = f.error; !ok {
					panic(p)
				}
			}
		}()
		story(&scene{w, t, ctx, errorf})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func (s *scene) login(zone int) *mail.Account {
	return must(s.Stores[zone].Login(s.ctx, world.MailAddress, world.MailPassword))
}

func (s *scene) open(a *mail.Account, name string) *mail.Mailbox {
	m, _, err := a.OpenMailbox(s.ctx, name)
	return must(m, err)
}

func (s *scene) deliver(to *mail.Store, text string) error {
	r, err := to.Recipient(s.ctx, world.MailAddress)
	if err != nil {
		return err
	}
	return r.Deliver(s.ctx, []byte(text))
}

func (s *scene) add(a *mail.Account, name string, texts ...string) []mail.UID {
	list := make([]mail.MessageToAppend, len(texts))
	for i, text := range texts {
		list[i].Bytes = []byte(text)
	}
	return second(a.Append(s.ctx, name, list...))
}

func (s *scene) sleep(d time.Duration) { check(s.Env.Sleep(s.ctx, d)) }

func (s *scene) read(a *mail.Account, m mail.Message, offset, n int64) string {
	var b bytes.Buffer
	summary := must(a.Summaries(s.ctx, []mail.BlobID{m.Blob}))[0]
	if summary == nil {
		return "(gone)"
	}
	if offset == 0 && n >= summary.Size {
		check(a.ReadMessage(s.ctx, summary, &b))
	} else {
		check(a.ReadListedMessage(s.ctx, summary, offset, n, &b))
	}
	return b.String()
}

// show returns the messages of a mailbox: UID, text and flags of each.
func (s *scene) show(a *mail.Account, name string) string {
	m := s.open(a, name)
	defer m.Close()
	var lines []string
	for _, msg := range m.View().Messages.Slice() {
		lines = append(lines, strings.TrimSpace(fmt.Sprint(msg.UID, " ", s.read(a, msg, 0, 1<<30), " ", msg.Flags)))
	}
	return strings.Join(lines, ", ")
}

func (s *scene) names(a *mail.Account) string {
	var names []string
	for _, i := range must(a.Mailboxes(s.ctx)) {
		if i.ID == 0 {
			i.Name = "(" + i.Name + ")"
		}
		names = append(names, i.Name)
	}
	return strings.Join(names, " ")
}

func (s *scene) want(what string, got, want any) {
	s.t.Helper()
	if diff := cmp.Diff(want, got, cmpopts.EquateComparable(mail.Message{})); diff != "" {
		s.errorf("%s (-want +got):\n%.2000s", what, diff)
	}
}

func (s *scene) refused(what string, err, kind error) {
	s.t.Helper()
	if !errors.Is(err, kind) {
		s.errorf("%s: %v, want %v", what, err, kind)
	}
}

func uids(first, last mail.UID) mail.UIDSet { return mail.UIDSet{{First: first, Last: last}} }

// TestChangesVisibleAcrossZones checks that deliveries, flag changes and moves in one zone are visible in the
// others.
func TestChangesVisibleAcrossZones(t *testing.T) {
	play(t, func(s *scene) {
		check(s.deliver(s.Stores[0], "one"))
		check(s.deliver(s.Stores[1], "two"))
		a, b := s.login(1), s.login(2)
		date := time.Date(1969, 7, 20, 15, 17, 40, 0, time.FixedZone("", -5*3600))
		second(a.Append(s.ctx, "inbox", mail.MessageToAppend{Bytes: []byte("three"), Flags: "old", Date: date}))
		inbox, other := s.open(a, mail.Inbox), s.open(b, mail.Inbox)
		before := other.View()
		s.want("date", before.Messages.At(2).Date().Format(time.RFC3339), date.Format(time.RFC3339))

		must(inbox.StoreFlags(s.ctx, uids(2, 9), mail.AddFlags, mail.Seen))
		after := must(other.WaitForChange(s.ctx, before))
		s.want("counts", []any{after.Unseen, after.Bytes, after.Keywords},
			[]any{1, int64(11), []string{"old"}})
		s.want("ModSeq of an unchanged message", after.Messages.At(0).ModSeq, before.Messages.At(0).ModSeq)

		second(b.Move(s.ctx, other, "Archive", after.Messages.Slice()[1:2]))
		s.want("INBOX", s.show(a, mail.Inbox), `1 one, 3 three \Seen old`)
		s.want("Archive", s.show(s.login(0), "Archive"), `1 two \Seen`)
		s.want("vanished", inbox.View().Vanished(after.HighestModSeq).String(), "2")
		s.want("vanished later", inbox.View().Vanished(inbox.View().HighestModSeq).String(), "")
	})
}

// TestReadRanges checks that any byte range of a message can be read, including across chunks and requests.
func TestReadRanges(t *testing.T) {
	play(t, func(s *scene) {
		const chunk = 256 << 10
		text := make([]byte, 9*chunk+5)
		rand.NewChaCha8([32]byte{}).Read(text)
		a := s.login(0)
		s.add(a, mail.Inbox, string(text), "")
		list := s.open(a, mail.Inbox).View().Messages.Slice()
		for _, r := range [][2]int{{0, 1 << 30}, {0, 0}, {chunk - 1, 2}, {chunk, chunk}, {9 * chunk, 9},
			{10 * chunk, 1}} {
			want := text[min(r[0], len(text)):min(r[0]+r[1], len(text))]
			s.want(fmt.Sprint(r), s.read(a, list[0], int64(r[0]), int64(r[1])) == string(want), true)
		}
		s.want("the empty message", s.read(a, list[1], 0, 10), "")
	})
}

// TestRoundTrips checks that each operation takes its documented number of round trips, regardless of size.
func TestRoundTrips(t *testing.T) {
	play(t, func(s *scene) {
		a, b := s.login(0), s.login(1)
		expectRoundTrips := func(what string, want time.Duration, f func()) {
			t.Helper()
			s.sleep(3 * time.Second)
			began := s.Env.Now()
			if f(); (s.Env.Now()-began)/roundTrip != want {
				t.Errorf("%s: %v, want %d round trips", what, s.Env.Now()-began, want)
			}
		}
		s.add(a, mail.Inbox, "first")
		var inbox *mail.Mailbox
		expectRoundTrips("open a new mailbox", 1, func() { inbox = s.open(a, mail.Inbox) })
		for range 14 {
			second(a.Copy(s.ctx, mail.Inbox, must(inbox.Sync(s.ctx)).Messages.Slice()))
		}
		list := must(inbox.Sync(s.ctx)).Messages.Slice()
		expectRoundTrips("append, and see it", 5, func() {
			uid := s.add(a, mail.Inbox, "more")[0]
			_, shown := inbox.View().Messages.Find(uid)
			s.want("shown", shown, true)
		})
		expectRoundTrips("copy 2,000", 6, func() { second(a.Copy(s.ctx, mail.Inbox, list[:2000])) })
		expectRoundTrips("copy 10,000 in four claims", 21, func() { second(a.Copy(s.ctx, mail.Inbox, list[:10_000])) })
		for _, op := range []mail.FlagOp{mail.AddFlags, mail.RemoveFlags} {
			expectRoundTrips("store", 1, func() { must(inbox.StoreFlags(s.ctx, uids(1, 1<<20), op, mail.Seen)) })
		}
		expectRoundTrips("expunge", 1, func() { must(inbox.Expunge(s.ctx, uids(2, 2000))) })
		expectRoundTrips("open again", 1, func() { s.open(a, mail.Inbox) })
		b = s.login(2)
		expectRoundTrips("open with a checkpoint", 2, func() { s.open(b, mail.Inbox) })
		s.want("the same view", s.open(b, mail.Inbox).View().Messages.Slice(), inbox.View().Messages.Slice())
		expectMailboxCount := func(want int) func() {
			return func() {
				names, views, err := b.ListWithViews(s.ctx,
					func(all []mail.MailboxInfo) []mail.MailboxInfo { return all })
				check(err)
				s.want("mailboxes", len(names), want)
				s.want("without a view", slices.IndexFunc(names, func(i mail.MailboxInfo) bool {
					return i.ID != 0 && views[i.ID] == nil
				}), -1)
			}
		}
		expectRoundTrips("list with status", 1, expectMailboxCount(6))
		check(a.DeleteMailbox(s.ctx, "Junk"))
		must(a.CreateMailbox(s.ctx, "new/child", ""))
		expectRoundTrips("list with the status of new mailboxes", 2, expectMailboxCount(8))
		r := must(s.Stores[0].Recipient(s.ctx, world.MailAddress))
		expectRoundTrips("deliver", 5, func() { check(r.Deliver(s.ctx, []byte("new"))) })
	})
}
