package integration

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"
	"github.com/emersion/go-imap/v2/imapserver"
	"github.com/emersion/go-imap/v2/imapserver/imapmemserver"
	"github.com/google/go-cmp/cmp"

	coremail "granary/core/mail"
	"granary/prod/internal/config"
	"granary/prod/internal/mail"
)

// sevenBits fails a test if a connection has a byte beyond ASCII, which IMAP4rev1 does not allow in names.
type sevenBits struct{ *testing.T }

func (sb sevenBits) Write(p []byte) (int, error) {
	if slices.ContainsFunc(p, func(b byte) bool { return b > 127 }) {
		sb.Errorf("on the wire: %q", p)
	}
	return len(p), nil
}

// underreportingSession is a session whose mailbox Hiding has one message more than it lists.
type underreportingSession struct{ imapserver.SessionIMAP4rev2 }

func (s underreportingSession) Select(name string, o *imap.SelectOptions) (*imap.SelectData, error) {
	data, err := s.SessionIMAP4rev2.Select(name, o)
	if name == "Hiding" {
		data.NumMessages++
	}
	return data, err
}

// oldServer runs another IMAP server, and returns its address and a client of its user.
func oldServer(t *testing.T) (string, *imapclient.Client) {
	users := imapmemserver.New()
	users.AddUser(imapmemserver.NewUser("old", "secret"))
	server := imapserver.New(&imapserver.Options{
		InsecureAuth: true,
		DebugWriter:  sevenBits{t},
		Caps:         imap.CapSet{imap.CapIMAP4rev1: {}, imap.CapIMAP4rev2: {}, imap.CapListExtended: {}},
		NewSession: func(*imapserver.Conn) (imapserver.Session, *imapserver.GreetingData, error) {
			return underreportingSession{users.NewSession().(imapserver.SessionIMAP4rev2)}, nil, nil
		},
	})
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	c := must(imapclient.DialInsecure(l.Addr().String(), nil))
	if err := c.Login("old", "secret").Wait(); err != nil {
		t.Fatal(err)
	}
	delete(c.Caps(), imap.CapIMAP4rev2) // as OpenImportSource does
	return l.Addr().String(), c
}

// contents returns the date, flags and text of the messages in a mailbox.
func contents(c *imapclient.Client, mailbox string) (list []string) {
	for _, m := range messagesOf(c, mailbox) {
		slices.Sort(m.Flags)
		list = append(list, fmt.Sprintf("%v %v %s", m.InternalDate.Format(time.RFC3339), m.Flags,
			m.BodySection[0].Bytes))
	}
	return list
}

// TestImport checks that mailboxes are imported with dates, flags and subscriptions, and that a second import
// adds only new messages, even among messages with the same date and size. An oversized message is reported
// and does not stop the import.
func TestImport(t *testing.T) {
	r := newRig(t, nil)
	addr, old := oldServer(t)
	date := time.Date(2019, 5, 1, 12, 0, 0, 0, time.FixedZone("", 2*3600))
	add := func(mailbox, text string, flags ...imap.Flag) {
		old.Create(mailbox, nil).Wait() // it may exist
		w := old.Append(mailbox, int64(len(note+text)), &imap.AppendOptions{Time: date, Flags: flags})
		io.WriteString(w, note+text)
		w.Close()
		must(w.Wait())
	}
	run := func(want ...string) {
		t.Helper()
		source := must(mail.OpenImportSource(t.Context(), must(mail.ParseImportURL("imap://"+addr)), "old", "secret"))
		defer source.Close()
		account := must(r.store.Login(t.Context(), alice, password))
		defer account.Close()
		var got []string
		im := mail.Importer{From: source, To: account, MessageMax: messageMax}
		for _, one := range must(im.Run(t.Context())) {
			got = append(got, fmt.Sprint(one.Mailbox, " ", one.Messages, one.Present, one.Copied, one.Errors))
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("receipts (-want +got):\n%s", diff)
		}
	}
	add("INBOX", "one", imap.FlagSeen, "work")
	add("INBOX", "two")
	add("INBOX", "two")
	add("Reisen/Köln & Bonn", "one", imap.FlagFlagged)
	add("Big", strings.Repeat("x", messageMax))
	add("Big", "small")
	old.Subscribe("Reisen/Köln & Bonn").Wait()
	const tooBig = " [UID 1: larger than mail.max_message_size]"
	run("Big 2 0 1"+tooBig, "INBOX 3 0 3 []", "Reisen/Köln & Bonn 1 0 1 []")
	add("INBOX", "six")
	add("INBOX", "two")
	run("Big 2 1 0"+tooBig, "INBOX 5 3 2 []", "Reisen/Köln & Bonn 1 1 0 []")

	here := r.imap(alice)
	for _, mailbox := range []string{"INBOX", "Reisen/Köln & Bonn"} {
		if diff := cmp.Diff(contents(old, mailbox), contents(here, mailbox)); diff != "" {
			t.Errorf("%s (-there +here):\n%s", mailbox, diff)
		}
	}
	subscribed := must(here.List("", "*", &imap.ListOptions{SelectSubscribed: true}).Collect())
	for name, want := range map[string]bool{"Reisen/Köln & Bonn": true, "Big": false} {
		if slices.ContainsFunc(subscribed, func(l *imap.ListData) bool { return l.Mailbox == name }) != want {
			t.Errorf("%s is subscribed: want %v", name, want)
		}
	}
}

// TestImportMissesNothing checks that a message is not mistaken for another with the same date and size, and
// that an incomplete listing from the source is reported.
func TestImportMissesNothing(t *testing.T) {
	r := newRig(t, nil)
	addr, old := oldServer(t)
	account, date := must(r.store.Login(t.Context(), alice, password)), time.Unix(1e9, 0)
	for mailbox, texts := range map[string][2]string{ // here, and there
		"Hiding": {note, note},
		"INBOX":  {"Message-ID: <1@a>\r\n" + note, "Message-ID: <2@a>\r\n" + note},
		"Junk":   {note + "one", note + "two"},
		"Sent":   {"Message-ID: <1@a>\r\n\r\none", "Message-ID: <1@a>\r\n\r\ntwo"},
	} {
		account.CreateMailbox(t.Context(), mailbox, "") // it may exist
		_, _, err := account.Append(t.Context(), mailbox,
			coremail.MessageToAppend{Bytes: []byte(texts[0]), Date: date})
		if err := errors.Join(err, old.Create(mailbox, nil).Wait()); err != nil {
			t.Fatal(err)
		}
		w := old.Append(mailbox, int64(len(texts[1])), &imap.AppendOptions{Time: date})
		io.WriteString(w, texts[1])
		w.Close()
		must(w.Wait())
	}
	source := must(mail.ParseImportURL("imap://" + addr))
	im := mail.Importer{
		To:         account,
		MessageMax: messageMax,
		From:       must(mail.OpenImportSource(t.Context(), source, "old", "secret")),
	}
	defer im.From.Close()
	var got []string
	for _, one := range must(im.Run(t.Context())) {
		got = append(got, fmt.Sprint(one.Mailbox, " ", one.Messages, one.Present, one.Copied, one.Errors))
	}
	want := []string{"Hiding 2 1 0 [the source listed only 1 of its 2 messages]", "INBOX 1 0 1 []",
		"Junk 1 0 1 []", "Sent 1 0 1 []"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("receipts (-want +got):\n%s", diff)
	}
}

// TestImportDropsExcessKeywords checks that keywords beyond the limits are listed, and their messages copied.
func TestImportDropsExcessKeywords(t *testing.T) {
	r := newRig(t, nil)
	addr, old := oldServer(t)
	var fitting []imap.Flag
	for i := range coremail.KeywordsMax {
		fitting = append(fitting, imap.Flag(fmt.Sprint("k", i)))
	}
	long := strings.Repeat("x", 101)
	old.Create("INBOX", nil).Wait() // it may exist
	for _, flags := range [][]imap.Flag{{imap.Flag(long)}, fitting, {imap.FlagSeen, "k0", "more"}, {"more"}} {
		w := old.Append("INBOX", int64(len(note)), &imap.AppendOptions{Flags: flags})
		io.WriteString(w, note)
		w.Close()
		must(w.Wait())
	}
	source := must(mail.ParseImportURL("imap://" + addr))
	im := mail.Importer{
		To:         must(r.store.Login(t.Context(), alice, password)),
		MessageMax: messageMax,
		From:       must(mail.OpenImportSource(t.Context(), source, "old", "secret")),
	}
	defer im.From.Close()
	want := []mail.ImportResult{{
		Source:          "INBOX",
		Mailbox:         "INBOX",
		Messages:        4,
		Copied:          4,
		Bytes:           int64(4 * len(note)),
		DroppedKeywords: []string{"more", long},
	}}
	if diff := cmp.Diff(want, must(im.Run(t.Context()))); diff != "" {
		t.Fatalf("receipts (-want +got):\n%s", diff)
	}
	if got := messagesOf(r.imap(alice), "INBOX")[2].Flags; !slices.Equal(got, []imap.Flag{imap.FlagSeen, "k0"}) {
		t.Errorf("the third message has the flags %q", got)
	}
}

// TestImportSpecialUse checks that a special-use mailbox maps to the local mailbox with the same attribute,
// regardless of its name.
func TestImportSpecialUse(t *testing.T) {
	r := newRig(t, nil)
	from := must(r.store.Login(t.Context(), bob, password))
	to := must(r.store.Login(t.Context(), alice, password))
	if err := from.RenameMailbox(t.Context(), "Sent", "Envoyés & co"); err != nil {
		t.Fatal(err)
	}
	_, _, err := from.Append(t.Context(), "Envoyés & co", coremail.MessageToAppend{Bytes: []byte(note)})
	if err != nil {
		t.Fatal(err)
	}
	at := must(mail.ParseImportURL("imap://" + r.listen(config.IMAP, near, 16)))
	im := mail.Importer{
		From:       must(mail.OpenImportSource(t.Context(), at, bob, password)),
		To:         to,
		MessageMax: messageMax,
	}
	defer im.From.Close()
	if receipts := must(im.Run(t.Context())); len(messagesOf(r.imap(alice), "Sent")) != 1 {
		t.Errorf("%+v", receipts)
	}
}

// TestImportOfInboxInMixedCase checks that a repeated import finds a child of INBOX, however the source spells that.
func TestImportOfInboxInMixedCase(t *testing.T) {
	r := newRig(t, nil)
	addr, old := oldServer(t)
	if err := old.Create("Inbox/Work", nil).Wait(); err != nil {
		t.Fatal(err)
	}
	source := must(mail.OpenImportSource(t.Context(), must(mail.ParseImportURL("imap://"+addr)), "old", "secret"))
	defer source.Close()
	account := must(r.store.Login(t.Context(), alice, password))
	defer account.Close()

	im := mail.Importer{From: source, To: account, MessageMax: messageMax}
	for run := range 2 {
		got := must(im.Run(t.Context()))
		if len(got) != 1 || got[0].Mailbox != "INBOX/Work" || len(got[0].Errors) > 0 {
			t.Errorf("run %d: %+v", run+1, got)
		}
	}
}

// TestRepeatedImportKeepsChanges checks that an import brings back no message or mailbox that the user has moved or
// deleted, unless it is told to.
func TestRepeatedImportKeepsChanges(t *testing.T) {
	r := newRig(t, nil)
	addr, old := oldServer(t)
	add := func(mailbox, text string) {
		w := old.Append(mailbox, int64(len(note+text)), &imap.AppendOptions{Time: time.Unix(1e9, 0)})
		io.WriteString(w, note+text)
		w.Close()
		must(w.Wait())
	}
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	run := func(copyAbsent bool, want string) {
		t.Helper()
		source := must(mail.ParseImportURL("imap://" + addr))
		im := mail.Importer{
			From:       must(mail.OpenImportSource(t.Context(), source, "old", "secret")),
			To:         must(r.store.Login(t.Context(), alice, password)),
			MessageMax: messageMax,
			CopyAbsent: copyAbsent,
		}
		defer im.From.Close()
		defer im.To.Close()
		var got []string
		for _, one := range must(im.Run(t.Context())) {
			got = append(got, fmt.Sprint(one.Mailbox, " ", one.Present, one.Copied, one.Errors))
		}
		if got := strings.Join(got, ", "); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	for _, mailbox := range []string{"Empty", "INBOX", "Work"} {
		old.Create(mailbox, nil).Wait() // it may exist
	}
	for _, text := range []string{"moved", "twins", "twins", "deleted"} {
		add("INBOX", text)
	}
	add("Work", "report")
	run(false, "Empty 0 0 [], INBOX 0 4 [], Work 0 1 []")

	here := r.imap(alice)
	must(here.Select("INBOX", nil).Wait())
	deleted := &imap.StoreFlags{Flags: []imap.Flag{imap.FlagDeleted}}
	check(here.Store(imap.SeqSetNum(2, 4), deleted, nil).Close(), here.Expunge().Close())
	must(here.Move(imap.SeqSetNum(1), "Trash").Wait())
	check(here.Delete("Empty").Wait(), here.Delete("Work").Wait())

	add("INBOX", "twins")
	run(false, "Empty 0 0 [], INBOX 4 1 [], Work 1 0 []")
	run(false, "Empty 0 0 [], INBOX 5 0 [], Work 1 0 []")
	for _, l := range must(here.List("", "*", nil).Collect()) {
		if l.Mailbox == "Empty" || l.Mailbox == "Work" {
			t.Errorf("the mailbox %s has returned", l.Mailbox)
		}
	}
	run(true, "Empty 0 0 [], INBOX 2 3 [], Work 0 1 []")
}

// TestImportAfterUnrecordedImport checks that what the user has removed stays away although the import that copied it
// has left no receipts, and that newer mail is still copied.
func TestImportAfterUnrecordedImport(t *testing.T) {
	r := newRig(t, nil)
	addr, old := oldServer(t)
	account := must(r.store.Login(t.Context(), alice, password))
	defer account.Close()
	add := func(mailbox, text string, date time.Time, isCopied bool) {
		old.Create(mailbox, nil).Wait() // it may exist
		w := old.Append(mailbox, int64(len(note+text)), &imap.AppendOptions{Time: date})
		io.WriteString(w, note+text)
		w.Close()
		must(w.Wait())
		if isCopied {
			account.CreateMailbox(t.Context(), mailbox, "") // it may exist
			message := coremail.MessageToAppend{Bytes: []byte(note + text), Date: date}
			if _, _, err := account.Append(t.Context(), mailbox, message); err != nil {
				t.Fatal(err)
			}
		}
	}
	run := func(copyAbsent bool, want string) {
		t.Helper()
		source := must(mail.OpenImportSource(t.Context(), must(mail.ParseImportURL("imap://"+addr)), "old", "secret"))
		defer source.Close()
		im := mail.Importer{From: source, To: account, MessageMax: messageMax, CopyAbsent: copyAbsent}
		var got []string
		for _, one := range must(im.Run(t.Context())) {
			got = append(got, fmt.Sprint(one.Mailbox, " ", one.Present, one.Copied, one.Absent, len(one.Errors)))
		}
		if got := strings.Join(got, ", "); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
	}
	add("INBOX", "kept", time.Unix(1e9, 0), true)
	add("INBOX", "deleted", time.Unix(1e9+1, 0), true)
	add("Work", "report", time.Unix(1e9+2, 0), true)

	here := r.imap(alice)
	must(here.Select("INBOX", nil).Wait())
	deleted := &imap.StoreFlags{Flags: []imap.Flag{imap.FlagDeleted}}
	err := errors.Join(here.Store(imap.SeqSetNum(2), deleted, nil).Close(), here.Expunge().Close(),
		here.Delete("Work").Wait())
	if err != nil {
		t.Fatal(err)
	}

	add("INBOX", "later", time.Now().Add(time.Hour), false)
	run(false, "INBOX 1 1 1 1, Work 0 0 1 1")
	run(false, "INBOX 2 0 1 1, Work 0 0 1 1")
	if all := must(here.List("", "Work", nil).Collect()); len(all) > 0 {
		t.Error("the deleted mailbox has returned")
	}
	run(true, "INBOX 2 1 0 0, Work 0 1 0 0")
	run(false, "INBOX 3 0 0 0, Work 1 0 0 0")
}
