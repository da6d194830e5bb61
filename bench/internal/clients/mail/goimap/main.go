// Command goimap runs one step of the mail scenario with the go-imap client. Usage: goimap STEP. The steps
// are described in ../../DESIGN.md.
package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"time"

	"github.com/emersion/go-imap/v2"
	"github.com/emersion/go-imap/v2/imapclient"
)

// session is an IMAP connection, with a channel that receives the message counts from unsolicited EXISTS
// responses.
type session struct {
	*imapclient.Client
	exists chan uint32
}

func main() {
	log.SetFlags(log.Lshortfile)
	if os.Args[1] == "version" {
		info, _ := debug.ReadBuildInfo()
		isClient := func(m *debug.Module) bool { return m.Path == "github.com/emersion/go-imap/v2" }
		fmt.Println(info.Deps[slices.IndexFunc(info.Deps, isClient)].Version[1:])
		return
	}
	s := session{exists: make(chan uint32, 100)}
	s.Client = must(imapclient.DialStartTLS(os.Getenv("IMAP"), &imapclient.Options{
		UnilateralDataHandler: &imapclient.UnilateralDataHandler{
			Mailbox: func(m *imapclient.UnilateralDataMailbox) {
				if m.NumMessages != nil {
					s.exists <- *m.NumMessages
				}
			}}}))
	panicOnError(s.Login(os.Getenv("ADDRESS"), os.Getenv("PASSWORD")).Wait())
	if s.Caps().Has(imap.CapIMAP4rev2) {
		must(s.Enable(imap.CapIMAP4rev2).Wait())
	}
	map[string]func(){
		"look":   s.inspectMailboxes,
		"change": s.modifyMailboxes,
		"resync": s.fetchChanges,
		"idle":   s.awaitDelivery,
	}[os.Args[1]]()
	panicOnError(s.Logout().Wait())
}

func panicOnError(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	panicOnError(err)
	return value
}

func printSection(title string, values ...any) {
	fmt.Println(">", title)
	for _, v := range values {
		fmt.Printf("%s\n", must(json.Marshal(v)))
	}
}

func sortedFlags(m *imapclient.FetchMessageBuffer) []imap.Flag {
	isRecent := func(f imap.Flag) bool { return f == `\Recent` }
	return slices.Sorted(slices.Values(slices.DeleteFunc(m.Flags, isRecent)))
}

func (s session) selectInbox() *imap.SelectData {
	return must(s.Select("INBOX", &imap.SelectOptions{CondStore: true}).Wait())
}

var everyUID = imap.UIDSet{{Start: 1}}

func (s session) inspectMailboxes() {
	var mailboxes []string
	status := &imap.StatusOptions{NumMessages: true, NumUnseen: true, Size: true}
	for _, m := range must(s.List("", "*", &imap.ListOptions{ReturnStatus: status}).Collect()) {
		mailboxes = append(mailboxes,
			fmt.Sprintln(m.Mailbox, *m.Status.NumMessages, *m.Status.NumUnseen, *m.Status.Size))
	}
	printSection("mailboxes", slices.Sorted(slices.Values(mailboxes)))
	s.selectInbox()
	// These three commands are pipelined: all are sent before any response is read.
	structures := s.Fetch(everyUID, &imap.FetchOptions{
		Envelope:      true,
		Flags:         true,
		RFC822Size:    true,
		InternalDate:  true,
		BodyStructure: &imap.FetchItemBodyStructure{Extended: true},
	})
	noodles := s.UIDSearch(&imap.SearchCriteria{Body: []string{"noodles"}},
		&imap.SearchOptions{ReturnAll: true})
	unseen := s.UIDSearch(&imap.SearchCriteria{NotFlag: []imap.Flag{imap.FlagSeen}},
		&imap.SearchOptions{ReturnMin: true, ReturnMax: true, ReturnCount: true})
	for _, m := range must(structures.Collect()) {
		printSection(fmt.Sprint("message ", m.UID), sortedFlags(m), m.RFC822Size, m.InternalDate, m.Envelope,
			m.BodyStructure)
	}
	found := must(unseen.Wait())
	printSection("searches", must(noodles.Wait()).AllUIDs(), found.Min, found.Max, found.Count)
	part := &imap.FetchItemBodySection{Part: []int{2}, Peek: true}
	options := &imap.FetchOptions{BodySection: []*imap.FetchItemBodySection{part}}
	for _, m := range must(s.Fetch(imap.UIDSetNum(2, 3, 5), options).Collect()) {
		printSection(fmt.Sprint("part 2 of ", m.UID), fmt.Sprintf("%x", sha256.Sum256(m.FindBodySection(part))))
	}
}

func (s session) modifyMailboxes() {
	panicOnError(s.Create("Größen", nil).Wait())
	var appends []*imapclient.AppendCommand
	for i := range 20 {
		text := fmt.Sprintf("Subject: Pipelined %d\r\n\r\nOne of many.\r\n", i)
		a := s.Append("Größen", int64(len(text)), &imap.AppendOptions{Time: time.Unix(1740000000, 0)})
		must(a.Write([]byte(text)))
		panicOnError(a.Close())
		appends = append(appends, a)
	}
	var uids []imap.UID
	for _, a := range appends {
		uids = append(uids, must(a.Wait()).UID)
	}
	printSection("appended", uids)
	s.selectInbox()
	add := func(f imap.Flag) *imap.StoreFlags {
		return &imap.StoreFlags{Op: imap.StoreFlagsAdd, Silent: true, Flags: []imap.Flag{f}}
	}
	panicOnError(s.Store(imap.UIDSetNum(2, 4), add(imap.FlagAnswered), nil).Close())
	moved := must(s.Move(imap.UIDSetNum(7), "Archive").Wait())
	printSection("moved", moved.SourceUIDs.String(), moved.DestUIDs.String())
	panicOnError(s.Store(imap.UIDSetNum(8), add(imap.FlagDeleted), nil).Close())
	printSection("expunged", must(s.UIDExpunge(imap.UIDSetNum(8)).Collect()))
	panicOnError(os.WriteFile("cache.json", must(json.Marshal(s.selectInbox())), 0o600))
}

func (s session) fetchChanges() {
	var before imap.SelectData
	panicOnError(json.Unmarshal(must(os.ReadFile("cache.json")), &before))
	now := s.selectInbox()
	if now.UIDValidity != before.UIDValidity || now.HighestModSeq <= before.HighestModSeq {
		log.Panicf("SELECT returned %+v before, and %+v now", before, now)
	}
	printSection("counts", now.NumMessages, now.UIDNext)
	options := &imap.FetchOptions{Flags: true, ChangedSince: before.HighestModSeq}
	for _, m := range must(s.Fetch(everyUID, options).Collect()) {
		printSection(fmt.Sprint("changed ", m.UID), sortedFlags(m), m.ModSeq > before.HighestModSeq)
	}
}

func (s session) awaitDelivery() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	s.selectInbox()
	idle := must(s.Idle())
	panicOnError(exec.CommandContext(ctx, os.Getenv("MAIN"), "swaks", "deliver", "Delivered during IDLE").Run())
	select {
	case count := <-s.exists:
		printSection("told during IDLE", count)
	case <-ctx.Done():
		log.Panic("no notification during IDLE")
	}
	panicOnError(idle.Close())
	panicOnError(idle.Wait())
}
