package load

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net"
	"net/textproto"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/internal/dovecot"
	"granary/bench/internal/mail/client"
	"granary/netsim/loopback"
)

const user, password = "anna@example.org", "seven otters paint a quiet harbour"

const mbsyncConfig = "FSync no\n\nIMAPStore far\nHost %s\nPort %s\nUser %s\nPass %q\nSSLType None\n" +
	"AuthMechs LOGIN\n\nMaildirStore near\nInbox ./maildir\n\n" +
	"Channel all\nFar :far:\nNear :near:\nCreate Near\nSyncState *\n"

var progressLine = regexp.MustCompile(`^(\* OK [^\[].*\n)+`)

// drawMessage returns a message with a header of 3.5 KB, as one has that was signed and relayed, and some of the words.
// One in 50 has an attachment of 200 KB, unless another size is given. The messages form threads of four.
func (t *trial) drawMessage(words [][]byte, i, attachmentSize int) []byte {
	encodeLines := func(size int, separator string) []byte {
		text := base64.StdEncoding.AppendEncode(nil, t.randomBytes("mail", i, size))
		return bytes.Join(slices.Collect(slices.Chunk(text, 76)), []byte(separator))
	}
	random := rand.New(t.random("text", i))
	text := words[random.IntN(len(words)-1200):][:150+random.IntN(1050)]
	date := time.Unix(1_700_000_000+int64(i)*600+random.Int64N(3600), 0).UTC().Format(time.RFC1123Z)
	m := fmt.Appendf(nil, "X-Signature: %s\r\nFrom: Sender <s%d@example.net>\r\nTo: %s\r\nSubject: %d on %s\r\n"+
		"Date: %s\r\nMessage-ID: <%[4]d@example.net>\r\nReferences: <%[7]d@example.net>\r\nMIME-Version: 1.0\r\n"+
		"Content-Type: multipart/mixed; boundary=B\r\n\r\n--B\r\n\r\n", encodeLines(2300, "\r\n "), i%100, user, i,
		text[0], date, i-i%4)
	for line := range slices.Chunk(text, 10) {
		m = fmt.Appendf(m, " %s\r\n", bytes.Join(line, []byte(" ")))
	}
	if attachmentSize > 0 || i%50 == 49 {
		m = fmt.Appendf(m, "parsnip\r\n--B\r\nContent-Type: application/pdf\r\nContent-Transfer-Encoding: base64\r\n"+
			"\r\n%s\r\n", encodeLines(cmp.Or(attachmentSize, 200_000), "\r\n"))
	}
	return append(m, "--B--\r\n"...)
}

// startMail starts a mail server with a user, and returns its addresses. store is nil for Dovecot.
func (t *trial) startMail() (imap, lmtp string, store *cluster.Cluster) {
	if !t.isGranary() {
		s := must(dovecot.Start(t.ctx, dovecot.Options{Users: map[string]string{user: password}}))
		t.closers = append(t.closers, s.Close)
		t.serverCPU = append(t.serverCPU, func() (time.Duration, error) { return cluster.FamilyCPU(s.PID()) })
		return s.IMAP, s.LMTP, nil
	}
	ports := must(loopback.Reserve(2))
	store = t.startStore(t.System, 1, cluster.Options{
		Env: []string{"GRANARY_MAIL_IMAP_LISTEN=" + ports[0], "GRANARY_MAIL_LMTP_LISTEN=" + ports[1]},
	})
	check(store.Nodes[0].AddMailUser(t.ctx, user, password))
	return ports[0], ports[1], store
}

// measureDelivery fills INBOX with count messages.
func (t *trial) measureDelivery(c *client.IMAP, lmtpAddress string, words [][]byte, count int) {
	t.measure("MULTIAPPEND of 100", count/100-2, func(batch int) error {
		var list []byte
		for i := range 100 {
			m := t.drawMessage(words, 200+100*batch+i, 0)
			list = fmt.Appendf(list, " {%d+}\r\n%s", len(m), m)
		}
		return errorOf(c.Do("APPEND INBOX%s", list))
	})
	t.measure("APPEND", 100, func(i int) error { return c.Append("INBOX", t.drawMessage(words, i, 0)) })

	lmtp := must(textproto.Dial("tcp", lmtpAddress))
	defer lmtp.Close()
	exchange := func(line string, code int) error {
		err := lmtp.PrintfLine("%s", line)
		_, _, replyErr := lmtp.ReadResponse(code)
		return cmp.Or(err, replyErr)
	}
	_, _, err := lmtp.ReadResponse(220)
	check(cmp.Or(err, exchange("LHLO localhost", 250)))
	t.measure("LMTP", 100, func(i int) error {
		return cmp.Or(exchange("MAIL FROM:<s@example.net>", 250), exchange("RCPT TO:<"+user+">", 250),
			exchange("DATA", 354), exchange(string(t.drawMessage(words, 100+i, 0))+".", 250))
	})
}

func measureMail(t *trial) {
	count := 1000
	if t.isLarge {
		count = 20_000
	}
	words := bytes.FieldsFunc(must(content.GoSources(t.ctx, 4<<20)), func(r rune) bool { return r <= ' ' || r > '~' })
	words = slices.DeleteFunc(words, func(word []byte) bool { return len(word) > 40 })
	imap, lmtp, store := t.startMail()
	login := func() *client.IMAP { return must(client.Login(must(net.Dial("tcp", imap)), user, password)) }
	c := login()
	defer func() { c.Close() }()
	t.measureDelivery(c, lmtp, words, count)

	if mbsync, err := exec.LookPath("mbsync"); err == nil {
		host, port, _ := net.SplitHostPort(imap)
		check(os.WriteFile(t.dir+"/mbsyncrc", fmt.Appendf(nil, mbsyncConfig, host, port, user, password), 0o600))
		for _, task := range []string{"first mbsync", "unchanged mbsync"} {
			t.measure(task, 1, t.command(nil, mbsync, "-qc", "mbsyncrc", "all"))
		}
	}

	// ask returns an operation that sends a command, whose response must have a number of separators.
	ask := func(command, separator string, want int) func(int) error {
		return func(int) error {
			response, err := c.Do("%s", command)
			return expect(strings.Count(progressLine.ReplaceAllString(response, ""), separator), want, err)
		}
	}
	searchFrom := ask("UID SEARCH FROM s5@example.net", " ", 1+count/100)
	must(c.Do("SELECT INBOX"))
	for _, task := range []struct {
		name string
		op   func(int) error
	}{
		{"SEARCH FROM", searchFrom},
		{"SORT DATE", ask("UID SORT (DATE) UTF-8 ALL", " ", 1+count)},
		{"SORT SUBJECT", ask("UID SORT (SUBJECT) UTF-8 ALL", " ", 1+count)},
		{"THREAD", ask("UID THREAD REFERENCES UTF-8 ALL", "THREAD (", 1)},
		{"SEARCH BODY", ask("UID SEARCH BODY parsnip", " ", 1+count/50)},
		{"FETCH all envelopes", ask("UID FETCH 1:* ENVELOPE", " FETCH (", count)},
	} {
		t.measure("first "+task.name, 1, task.op)
		began := time.Now()
		check(task.op(0))
		t.measure(task.name, min(1+int(2*time.Second/time.Since(began)), 20), task.op) // evens out garbage collections
	}
	if store != nil {
		t.recordMemory(store)
		c.Close()
		check(store.Stop(t.ctx))
		must(store.Nodes[0].Restart(t.ctx))
		c = login()
		must(c.Do("SELECT INBOX"))
		t.measure("SEARCH FROM after a start", 1, searchFrom)
	}

	t.measure("STORE", 100, func(i int) error { return errorOf(c.Do(`STORE %d +FLAGS (\Flagged)`, i+1)) })
	must(c.Do("CREATE Kept"))
	t.measure("MOVE all", 1, ask("MOVE 1:* Kept", "COPYUID", 1))
	t.measure("APPEND 20 MB", 2, func(i int) error { return c.Append("INBOX", t.drawMessage(words, i, 15_000_000)) })
	t.measure("FETCH 20 MB", 2, ask("FETCH 1 BODY.PEEK[]", "--B--", 1))
}
