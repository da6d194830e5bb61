package imap_test

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"granary/core/lib/golden"
	"granary/sim/world"
)

// TestStories replays the scripts in testdata/stories, which support these commands:
//
//	> A COMMAND        client A sends a command with the tag t, logging in first if it is new
//	> A raw TEXT       client A sends a line verbatim
//	> A connect        client A connects without logging in; with "insecure", from another machine
//	> A stop           client A's server stops
//	> wait DURATION    simulated time advances
//	> quota BYTES      sets the user's quota
//	> password TEXT    changes the user's password
//
// Clients A, B and C are in three different zones, D is in A's zone, and so on. In commands, «text» is a
// literal, ¶ a line ending, ↓ a bare LF and ∅ a NUL byte. Time-dependent values are replaced by names such as
// <m1>.
func TestStories(t *testing.T) {
	paths, err := filepath.Glob("testdata/stories/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatal("no stories: ", err)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			s := &story{cluster: newCluster(t), named: map[string]*client{}, values: map[string][]string{}}
			var told string
			s.do(t, func(ctx context.Context) {
				told = golden.RunScript(t, path, func(words []string) string { return s.step(ctx, words) })
			})
			golden.Check(t, path, told)
		})
	}
}

type story struct {
	*cluster
	named  map[string]*client
	values map[string][]string // by the letter of their names
}

func (s *story) step(ctx context.Context, words []string) string {
	var err error
	switch who, rest := words[0], strings.Join(words[1:], " "); who {
	case "wait":
		d, _ := time.ParseDuration(rest)
		err = s.Env.Sleep(ctx, d)
	case "quota":
		n, _ := strconv.ParseInt(rest, 10, 64)
		err = s.Stores[0].SetQuota(ctx, world.MailAddress, n)
	case "password":
		err = s.setPassword(ctx, rest)
	default:
		s.speak(ctx, who, rest)
	}
	if err != nil {
		return err.Error() + "\n"
	}
	_ = s.Env.Sleep(ctx, time.Millisecond) // for the task that writes during IDLE
	var told strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s.named)) {
		c := s.named[name]
		for line := range strings.Lines(s.hide(c.received())) {
			fmt.Fprintln(&told, strings.TrimRight(name+": "+strings.TrimSuffix(line, "\r\n"), " "))
		}
		if c.ended {
			fmt.Fprintf(&told, "%s is disconnected\n", name)
			delete(s.named, name)
		}
	}
	return told.String()
}

func (s *story) setPassword(ctx context.Context, password string) error {
	a, err := s.Stores[0].Login(ctx, world.MailAddress, world.MailPassword)
	if err != nil {
		return err
	}
	defer a.Close()
	return a.SetPassword(ctx, "main", password)
}

func (s *story) speak(ctx context.Context, who, text string) {
	zone := int(who[0]-'A') % len(s.servers)
	if strings.HasPrefix(text, "connect") {
		s.named[who] = s.connect(ctx, zone, text == "connect")
		return
	}
	if s.named[who] == nil {
		s.named[who] = s.login(ctx, zone)
	}
	if line, raw := strings.CutPrefix(text, "raw"); raw {
		s.named[who].send(s.expand(strings.TrimPrefix(line, " ")) + "\r\n")
	} else if text == "stop" {
		s.named[who].stop()
	} else {
		s.named[who].send("t " + s.expand(text) + "\r\n")
	}
}

var (
	literals = regexp.MustCompile(`«[^»]*»`)
	names    = regexp.MustCompile(`<[a-z]\d+>`)
	// unstable finds the values that get names: for each letter, what precedes them and their form.
	unstable = regexp.MustCompile(`(MODSEQ \(?)(?P<m>\d+)|((?:UIDVALIDITY|APPENDUID|COPYUID) )(?P<v>\d+)|` +
		`(MAILBOXID \()(?P<f>\w+)|(EMAILID \()(?P<e>\w+)`)
)

// expand returns the bytes that a command of a story stands for.
func (s *story) expand(text string) string {
	text = strings.NewReplacer("¶", "\r\n", "∅", "\x00", "↓", "\n").Replace(text)
	text = names.ReplaceAllStringFunc(text, func(name string) string {
		if i, _ := strconv.Atoi(name[2 : len(name)-1]); 0 < i && i <= len(s.values[name[1:2]]) {
			return s.values[name[1:2]][i-1]
		}
		return name
	})
	return literals.ReplaceAllStringFunc(text, func(literal string) string {
		literal = strings.Trim(literal, "«»")
		return fmt.Sprintf("{%d+}\r\n%s", len(literal), literal)
	})
}

// hide replaces unstable values by names, which count up as the values first appear.
func (s *story) hide(text string) string {
	text = strings.NewReplacer("\x00", "∅").Replace(strings.ToValidUTF8(text, "¿"))
	return unstable.ReplaceAllStringFunc(text, func(found string) string {
		groups := unstable.FindStringSubmatch(found)
		i := 2 + slices.IndexFunc(groups[1:], func(g string) bool { return g != "" })
		letter := unstable.SubexpNames()[i]
		if !slices.Contains(s.values[letter], groups[i]) {
			s.values[letter] = append(s.values[letter], groups[i])
		}
		return fmt.Sprintf("%s<%s%d>", groups[i-1], letter, slices.Index(s.values[letter], groups[i])+1)
	})
}
