package integration

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/prod/internal/mail"
	"granary/sim/testtier"
)

// flaw is what is wrong with a message of a flawedServer.
type flaw string

const (
	closesListing flaw = "closes the connection when it is listed"
	closesFetch   flaw = "closes the connection within its content"
	refused       flaw = "ends the command with NO"
	empty         flaw = "has empty content"
	absent        flaw = "has NIL as its content"
	truncated     flaw = "has half of its content"
	badKeywords   flaw = "has keywords that IMAP forbids"
)

type flawedMessage struct {
	number int // unique in the account
	flaw   flaw
}

func (m flawedMessage) text() string {
	return fmt.Sprintf("Subject: %d\r\n\r\n* FLAGS (é) {3}\r\n", m.number)
}

// flawedServer is an IMAP server with these mailboxes. A message's UID is its position.
type flawedServer map[string][]flawedMessage

var importCommand = regexp.MustCompile(`^(\S+) (?:UID )?(\w+) ?"?([^" ]*)`)

func (s flawedServer) serve(c net.Conn) {
	defer c.Close()
	fmt.Fprint(c, "* OK [CAPABILITY IMAP4rev1] ready\r\n")
	var selected []flawedMessage
	for lines := bufio.NewScanner(c); lines.Scan(); {
		words, result := importCommand.FindStringSubmatch(lines.Text()), "OK [CAPABILITY IMAP4rev1]"
		switch words[2] {
		case "LIST":
			for name := range s {
				use := map[string]string{"All": `\All`, "Starred": `\Flagged`}[name]
				fmt.Fprintf(c, "* LIST (%s) \"/\" %q\r\n", use, name)
			}
		case "EXAMINE":
			selected = s[words[3]]
			fmt.Fprintf(c, "* FLAGS (\\Seen À_lire [todo])\r\n* OK [PERMANENTFLAGS ([todo] \\*)] ok\r\n"+
				"* %d EXISTS\r\n* OK [UIDVALIDITY 1] ok\r\n", len(selected))
		case "FETCH":
			if result = fetchFlawed(c, selected, words[3], lines.Text()); result == "" {
				return
			}
		}
		fmt.Fprintf(c, "%s %s done\r\n", words[1], result)
	}
}

// fetchFlawed answers a FETCH, and returns its status, or "" if the connection must be closed.
func fetchFlawed(c net.Conn, all []flawedMessage, set, command string) string {
	isBody, isListing := strings.Contains(command, "BODY"), strings.Contains(command, "SIZE")
	for span := range strings.SplitSeq(strings.ReplaceAll(set, "*", fmt.Sprint(len(all))), ",") {
		bounds := strings.Split(span, ":")
		first, _ := strconv.Atoi(bounds[0])
		last, _ := strconv.Atoi(bounds[len(bounds)-1])
		for uid := first; uid <= last; uid++ {
			m, items := all[uid-1], ""
			text := m.text()
			switch {
			case isListing && m.flaw == closesListing:
				return ""
			case isListing:
				items = fmt.Sprintf(` FLAGS (\Seen%s) INTERNALDATE "%s" RFC822.SIZE %d`,
					map[flaw]string{badKeywords: " À_lire [todo]"}[m.flaw],
					time.Unix(1e9+int64(m.number), 0).UTC().Format("02-Jan-2006 15:04:05 -0700"), len(text))
			case !isBody:
			case m.flaw == closesFetch:
				fmt.Fprintf(c, "* %d FETCH (UID %[1]d BODY[] {%d}\r\n%.5s", uid, len(text), text)
				return ""
			case m.flaw == refused:
				return "NO"
			case m.flaw == absent:
				items = " BODY[] NIL"
			default:
				text = text[:len(text)-map[flaw]int{empty: len(text), truncated: len(text) / 2}[m.flaw]]
				items = fmt.Sprintf(" BODY[] {%d}\r\n%s", len(text), text)
			}
			fmt.Fprintf(c, "* %d FETCH (UID %[1]d%s)\r\n", uid, items)
		}
	}
	return "OK"
}

func (s flawedServer) listen(t *testing.T) string {
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go s.serve(c)
		}
	}()
	return l.Addr().String()
}

// TestImportPassesOverBadMessages puts one message with each flaw at a random place. The receipt must name exactly
// those that did not arrive whole, and every other message must arrive once, although a view shows it too.
func TestImportPassesOverBadMessages(t *testing.T) {
	for seed := range uint64(testtier.Repetitions(2, 10)) {
		random := rand.New(rand.NewPCG(seed, 0))
		flaws := append(make([]flaw, 20), closesListing, closesFetch, refused, empty, absent, truncated, badKeywords)
		random.Shuffle(len(flaws), func(a, b int) { flaws[a], flaws[b] = flaws[b], flaws[a] })
		server := flawedServer{"All": {{number: 100}, {number: 101}}, "Public/News": {{number: 101}}}
		wantTexts, wantNamed := map[string][]string{"All": {server["All"][0].text()}}, []string{}
		for n, f := range flaws {
			name, m := []string{"INBOX", "Archive", "Work"}[random.IntN(3)], flawedMessage{n, f}
			server[name] = append(server[name], m)
			if f == "" || f == badKeywords {
				server["All"], wantTexts[name] = append(server["All"], m), append(wantTexts[name], m.text())
				continue
			}
			wantNamed = append(wantNamed, fmt.Sprintf("%s UID %d", name, len(server[name])))
			if text := m.text(); f == truncated {
				wantTexts[name] = append(wantTexts[name], text[:len(text)-len(text)/2])
			}
		}
		slices.Sort(wantNamed)

		r := newRig(t, nil)
		account := must(r.store.Login(t.Context(), alice, password))
		address := must(mail.ParseImportURL("imap://" + server.listen(t)))
		source := must(mail.OpenImportSource(t.Context(), address, "u", "p"))
		for run := range 2 {
			im := mail.Importer{From: source, To: account, MessageMax: messageMax, Exclude: []string{"Public"}}
			var named, escaped []string
			for _, one := range must(im.Run(t.Context())) {
				for _, text := range one.Errors {
					uid, _, _ := strings.Cut(text, ":")
					named = append(named, one.Source+" "+uid)
				}
				escaped = append(escaped, one.EscapedKeywords...)
				if one.IsInterrupted {
					t.Errorf("seed %d: a repetition is advised for %+v", seed, one)
				}
			}
			slices.Sort(named)
			if !slices.Equal(named, wantNamed) || (run == 0 && fmt.Sprint(escaped) != "[=C3=80_lire [todo=5D]") {
				t.Errorf("seed %d, run %d: named %q, want %q; escaped: %q", seed, run, named, wantNamed, escaped)
			}
		}
		source.Close()
		account.Close()

		here, texts := r.imap(alice), map[string][]string{}
		for name := range wantTexts {
			for _, m := range messagesOf(here, name) {
				texts[name] = append(texts[name], string(m.BodySection[0].Bytes))
			}
		}
		if diff := cmp.Diff(wantTexts, texts); diff != "" {
			t.Errorf("seed %d (-want +got):\n%s", seed, diff)
		}
		if excluded := must(here.List("", "Public*", nil).Collect()); len(excluded) > 0 {
			t.Errorf("seed %d: the excluded mailbox was created", seed)
		}
	}
}

// An archived message with a star is only in two views. Excluding one of them must not hide it in the other.
func TestExcludedViewHidesNoMessage(t *testing.T) {
	server := flawedServer{"INBOX": nil, "All": {{number: 1}, {number: 2}}, "Starred": {{number: 2}}}
	r := newRig(t, nil)
	account := must(r.store.Login(t.Context(), alice, password))
	defer account.Close()
	address := must(mail.ParseImportURL("imap://" + server.listen(t)))
	source := must(mail.OpenImportSource(t.Context(), address, "u", "p"))
	defer source.Close()

	im := mail.Importer{From: source, To: account, MessageMax: messageMax, Exclude: []string{"All"}}
	must(im.Run(t.Context()))
	got := messagesOf(r.imap(alice), "Starred")
	if len(got) != 1 || string(got[0].BodySection[0].Bytes) != server["Starred"][0].text() {
		t.Errorf("Starred has %d messages, want the starred one", len(got))
	}
}
