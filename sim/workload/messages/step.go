package messages

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/mail"
)

// Kind is what a step does.
type Kind string

// The kinds of steps.
const (
	Deliver Kind = "deliver" // to INBOX, without a login
	Append  Kind = "append"
	Copy    Kind = "copy"
	Move    Kind = "move"
	Store   Kind = "store"
	StoreIf Kind = "store-if"
	Expunge Kind = "expunge"
	Sync    Kind = "sync"   // the client brings its cache up to date
	Idle    Kind = "idle"   // it follows the changes for some seconds
	Status  Kind = "status" // it looks at all mailboxes
	Leave   Kind = "leave"  // it logs out
	Create  Kind = "create"
	Rename  Kind = "rename"
	Delete  Kind = "delete"
	Restore Kind = "restore"
)

// Step is one operation of a client. Its id and the seed choose the messages and the flags, so removing one
// step changes no other.
type Step struct {
	ID     int           `json:"id"`
	Day    int           `json:"day,omitempty"`
	At     time.Duration `json:"at"` // on that day; later if the client is busy
	Client int           `json:"client"`
	Node   int           `json:"node"` // the client changes to this server
	Kind   Kind          `json:"kind"`
	Box    string        `json:"box,omitempty"`
	To     string        `json:"to,omitempty"`
	// Stale means that the client acts on what the server knows, without synchronising first.
	Stale bool `json:"stale,omitempty"`
	// Limit is the time after which the client disconnects; 0: stepMax.
	Limit time.Duration `json:"limit,omitempty"`
}

// The mailboxes. Clients create, rename and delete only the volatile ones.
var (
	stable   = []string{mail.Inbox, "Archive"}
	volatile = []string{secret + " work", secret + " play"}
)

// laterDays are the days of later steps. Deleted mail is kept for a week.
var laterDays = []int{9, 18}

// Draw draws n steps of 3 to 6 clients, spread over a span. Each seed leaves out some kinds of steps. A
// quarter of the seeds have more steps, days later.
func Draw(r *rand.Rand, n, nodes int, span time.Duration) (steps []Step) {
	kinds := drawKinds(r)
	at := make([]int, 3+r.IntN(4)) // the node of each client
	for client := range at {
		at[client] = client % nodes
	}
	hops := 2 + r.IntN(10)                                              // steps between two changes of site
	beat := []time.Duration{1, time.Second, 3 * time.Second}[r.IntN(3)] // steps on one beat race
	add := func(day, n int, span time.Duration) {
		first := len(steps)
		for range n {
			s := Step{Day: day, At: time.Duration(r.Int64N(int64(span))).Truncate(beat),
				Client: r.IntN(len(at)), Kind: kinds[r.IntN(len(kinds))], Stale: r.IntN(4) == 0}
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
		s.drawNames(r, slices.Contains(kinds, Create))
	}
	return steps
}

// drawKinds returns kinds, each as often as its weight says.
func drawKinds(r *rand.Rand) []Kind {
	kinds := slices.Repeat([]Kind{Deliver, Append, Sync, Sync}, 3)
	for _, group := range [][]Kind{
		slices.Repeat([]Kind{Store}, 10), slices.Repeat([]Kind{Deliver}, 6), {StoreIf, StoreIf, StoreIf},
		{Expunge, Expunge, Expunge}, {Copy, Copy, Move, Move}, {Idle, Idle}, {Status}, {Leave, Leave},
		{Create, Create, Rename, Delete}, {Restore},
	} {
		if r.IntN(3) > 0 {
			kinds = append(kinds, group...)
		}
	}
	return kinds
}

// drawNames draws the mailboxes of a step. Most steps meet in INBOX.
func (s *Step) drawNames(r *rand.Rand, withVolatile bool) {
	names := stable
	if withVolatile {
		names = slices.Concat(stable, volatile)
	}
	switch which := r.IntN(len(volatile)); s.Kind {
	case Deliver, Status, Leave, Restore:
	case Create, Delete:
		s.Box = volatile[which]
	case Rename:
		if s.Box, s.To = volatile[which], volatile[1-which]; r.IntN(8) == 0 {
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
