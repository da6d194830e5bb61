package messages

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/mail"
)

// Kind is the type of a mail client step.
type Kind string

// Step kinds.
const (
	Deliver  Kind = "deliver" // to INBOX, without a login
	Append   Kind = "append"
	Copy     Kind = "copy"
	Move     Kind = "move"
	Store    Kind = "store"
	StoreIf  Kind = "store-if"
	Expunge  Kind = "expunge"
	Sync     Kind = "sync"   // update the client's cache
	Idle     Kind = "idle"   // follow changes for a few seconds
	Status   Kind = "status" // fetch the status of all mailboxes
	Logout   Kind = "leave"  // close the mailbox and log out
	Create   Kind = "create"
	Rename   Kind = "rename"
	Delete   Kind = "delete"
	Restore  Kind = "restore"
	File     Kind = "file" // deliver a message that rules may file, to an address or an alias
	Rule     Kind = "rule"
	Password Kind = "password" // change the main password
)

// Step is one operation of a client. Its id and the seed choose the messages and the flags, so removing one
// step changes no other.
type Step struct {
	ID     int           `json:"id"`
	Day    int           `json:"day,omitempty"`
	At     time.Duration `json:"at"` // time within Day; delayed if the client is busy
	Client int           `json:"client"`
	Node   int           `json:"node"` // the node whose server the client uses
	Kind   Kind          `json:"kind"`
	Box    string        `json:"box,omitempty"`
	To     string        `json:"to,omitempty"`
	// Stale makes the client act on the server's cached view, without synchronizing first.
	Stale bool `json:"stale,omitempty"`
	// Limit is the time after which the client disconnects; 0 means stepTimeout.
	Limit time.Duration `json:"limit,omitempty"`
}

// Mailbox names. Clients create, rename and delete only the volatile mailboxes.
var (
	stableMailboxes   = []string{mail.Inbox, "Archive"}
	volatileMailboxes = []string{plaintextMarker + " work", plaintextMarker + " play"}
)

// laterDays are the days on which follow-up steps run. They are over a week apart, the time for which deleted
// mail is kept.
var laterDays = []int{9, 18}

// DrawSteps draws n steps of 3 to 6 clients, spread over a span. Each seed leaves out some kinds of steps. A
// quarter of the seeds have more steps, days later.
func DrawSteps(r *rand.Rand, n, nodes int, span time.Duration) (steps []Step) {
	kinds := drawKinds(r)
	at := make([]int, 3+r.IntN(4)) // the node of each client
	for client := range at {
		at[client] = client % nodes
	}
	hops := 2 + r.IntN(10) // mean number of steps between server switches
	// start times are rounded to this, so that steps race
	beat := []time.Duration{1, time.Second, 3 * time.Second}[r.IntN(3)]
	add := func(day, n int, span time.Duration) {
		first := len(steps)
		for range n {
			s := Step{
				Day:    day,
				At:     time.Duration(r.Int64N(int64(span))).Truncate(beat),
				Client: r.IntN(len(at)),
				Kind:   kinds[r.IntN(len(kinds))],
				Stale:  r.IntN(4) == 0,
			}
			if r.IntN(20) == 0 {
				s.Limit = time.Duration(1+r.IntN(500)) * time.Millisecond
			}
			steps = append(steps, s)
		}
		slices.SortStableFunc(steps[first:], func(a, b Step) int { return cmp.Compare(a.At, b.At) })
	}
	add(0, n, span)
	if r.IntN(4) == 0 {
		for _, day := range laterDays {
			add(day, n/6, span/6)
		}
	}
	for i := range steps {
		s := &steps[i]
		if r.IntN(hops) == 0 {
			at[s.Client] = r.IntN(nodes)
		}
		s.ID, s.Node = i, at[s.Client]
		s.drawMailboxes(r, slices.Contains(kinds, Create))
	}
	return steps
}

// drawKinds draws the step kinds of a run, each repeated according to its weight.
func drawKinds(r *rand.Rand) []Kind {
	kinds := slices.Repeat([]Kind{Deliver, Append, Sync, Sync}, 3)
	for _, group := range [][]Kind{
		slices.Repeat([]Kind{Store}, 10), slices.Repeat([]Kind{Deliver}, 6), {StoreIf, StoreIf, StoreIf},
		{Expunge, Expunge, Expunge}, {Copy, Copy, Move, Move}, {Idle, Idle}, {Status}, {Logout, Logout},
		{Create, Create, Rename, Delete}, {Restore}, {File, File, File, File, File, File, Rule, Rule},
		{Password, Password},
	} {
		if r.IntN(3) > 0 {
			kinds = append(kinds, group...)
		}
	}
	return kinds
}

// drawMailboxes draws the mailboxes of a step. Most steps use INBOX, to provoke conflicts.
func (s *Step) drawMailboxes(r *rand.Rand, withVolatile bool) {
	names := stableMailboxes
	if withVolatile {
		names = slices.Concat(stableMailboxes, volatileMailboxes)
	}
	switch which := r.IntN(len(volatileMailboxes)); s.Kind {
	case Deliver, Status, Logout, Restore, File, Password:
	case Rule:
		s.Box = names[1+r.IntN(len(names)-1)]
	case Create, Delete:
		s.Box = volatileMailboxes[which]
	case Rename:
		if s.Box, s.To = volatileMailboxes[which], volatileMailboxes[1-which]; r.IntN(8) == 0 {
			s.Box, s.To = mail.Inbox, fmt.Sprint("Old ", s.ID)
		}
	default:
		if s.Box = mail.Inbox; r.IntN(2) == 0 {
			s.Box = names[r.IntN(len(names))]
		}
		if s.Kind == Copy || s.Kind == Move {
			s.To = names[r.IntN(len(names))]
		}
	}
}
