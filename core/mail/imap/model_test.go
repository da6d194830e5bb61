package imap_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"granary/core/mail"
	"granary/core/rt"
)

// cache is what a client believes of a mailbox, from responses alone.
type cache struct {
	*client
	t        *testing.T
	messages []cached
}

type cached struct {
	uid   int // 0: not known yet
	flags string
}

var (
	freezesSeqNums = regexp.MustCompile(`^\* (\d+) (EXISTS|EXPUNGE|FETCH)`)
	uidItem        = regexp.MustCompile(`UID (\d+)`)
	flagItem       = regexp.MustCompile(`FLAGS \(([^)]*)\)`)
	// keepsNumbers finds the commands during which sequence numbers must not change.
	keepsNumbers = regexp.MustCompile(`^(FETCH|STORE|SEARCH)`)
)

func atoi(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

// run sends a command, and applies its responses.
func (c *cache) run(command string) {
	for line := range strings.Lines(c.ask(command)) {
		m := freezesSeqNums.FindStringSubmatch(line)
		gone, vanished := strings.CutPrefix(strings.TrimSpace(line), "* VANISHED ")
		switch {
		case strings.HasPrefix(line, "t BAD") || strings.HasPrefix(line, "* BYE"),
			keepsNumbers.MatchString(command) && (vanished || (m != nil && m[2] == "EXPUNGE")):
			c.t.Errorf("%q got %q", command, line)
		case vanished:
			for r := range strings.SplitSeq(gone, ",") {
				first, last, _ := strings.Cut(r, ":")
				for uid := atoi(first); uid <= max(atoi(first), atoi(last)); uid++ {
					i := slices.IndexFunc(c.messages, func(m cached) bool { return m.uid == uid })
					if i < 0 {
						i = slices.IndexFunc(c.messages, func(m cached) bool { return m.uid == 0 })
					}
					c.messages = slices.Delete(c.messages, i, i+1)
				}
			}
		case m == nil:
		case m[2] == "EXISTS":
			c.messages = append(c.messages, make([]cached, atoi(m[1])-len(c.messages))...)
		case m[2] == "EXPUNGE":
			c.messages = slices.Delete(c.messages, atoi(m[1])-1, atoi(m[1]))
		default:
			c.fetched(&c.messages[atoi(m[1])-1], line)
		}
	}
}

func (c *cache) fetched(m *cached, line string) {
	if flags := flagItem.FindStringSubmatch(line); flags != nil {
		m.flags = flags[1]
	}
	if uid := uidItem.FindStringSubmatch(line); uid != nil {
		if m.uid != 0 && m.uid != atoi(uid[1]) {
			c.t.Errorf("%q is about the message that had UID %d", line, m.uid)
		}
		m.uid = atoi(uid[1])
	}
}

// learn fetches the UIDs and flags of new messages, and of no others.
func (c *cache) learn() {
	for i := 0; i < len(c.messages); i++ {
		if c.messages[i].uid == 0 {
			c.run(fmt.Sprintf("FETCH %d (UID FLAGS)", i+1))
		}
	}
}

// act sends a random command.
func (c *cache) act(r *rand.Rand) {
	if c.learn(); len(c.messages) < 3 {
		c.run("APPEND INBOX {1+}\r\na {1+}\r\nb")
		return
	}
	i, flag := r.IntN(len(c.messages)), []string{mail.Seen, mail.Deleted, "work"}[r.IntN(3)]
	m := &c.messages[i]
	if r.IntN(4) == 0 { // A client works out what a silent STORE does.
		op := mail.AddFlags + mail.FlagOp(r.IntN(2))
		m.flags = string(mail.Flags(m.flags).Apply(op, mail.Flags(flag)))
		c.run(fmt.Sprintf("STORE %d %cFLAGS.SILENT %s", i+1, "+-"[op-mail.AddFlags], flag))
		return
	}
	commands := []string{
		"NOOP", "EXPUNGE", "SEARCH SEEN", "APPEND INBOX {1+}\r\nc",
		fmt.Sprintf("FETCH %d:* BODY[]", i+1), fmt.Sprintf("UID FETCH %d BODY[]", m.uid),
		fmt.Sprintf("STORE %d:* FLAGS (%s)", i+1, flag), fmt.Sprintf("UID STORE %d -FLAGS %s", m.uid, flag),
		fmt.Sprintf("COPY %d INBOX", i+1), fmt.Sprintf("UID MOVE %d Trash", m.uid),
	}
	c.run(commands[r.IntN(len(commands))])
}

// Clients in three zones work concurrently and never refetch flags. At the end, every client's cache must
// match the mailbox.
func TestConcurrentClientsConverge(t *testing.T) {
	c := newCluster(t)
	c.do(t, func(ctx context.Context) {
		var caches []*cache
		for i, mode := range []string{"NOOP", "ENABLE CONDSTORE", "ENABLE QRESYNC", "ENABLE IMAP4rev2"} {
			caches = append(caches, &cache{client: c.login(ctx, i%3), t: t})
			caches[i].run(mode)
			caches[i].run("SELECT INBOX")
		}
		for round := range uint64(4) {
			n := len(caches)
			err := rt.Each(ctx, c.Env, "client", n, n, func(_ context.Context, i int) error {
				r := rand.New(rand.NewPCG(round, uint64(i)))
				for range 6 {
					caches[i].act(r)
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
			for range 2 { // A change that comes late is written again.
				for _, client := range caches {
					client.run("NOOP")
				}
			}
			truth := &cache{client: c.login(ctx, 0), t: t}
			truth.run("EXAMINE INBOX")
			truth.learn()
			truth.hangUp()
			for i, client := range caches {
				if client.learn(); !slices.Equal(client.messages, truth.messages) {
					t.Errorf("client %d believes %v; true is %v", i, client.messages, truth.messages)
					return
				}
			}
		}
	})
}
