package imap

import (
	"bufio"
	"bytes"
	"strings"
	"testing"
	"unicode/utf8"
)

// samples has every command, and every form of its arguments.
var samples = []string{
	"CAPABILITY", "NOOP", "LOGOUT", "STARTTLS", "IDLE", "NAMESPACE", "CHECK", "CLOSE", "UNSELECT",
	"COMPRESS DEFLATE", "ID NIL", `ID ("name" "x" "os" NIL)`, "ENABLE QRESYNC UTF8=ACCEPT IMAP4rev2 X",
	`LOGIN a@b "p\"\\"`, "LOGIN {1}\r\na {2+}\r\n\r\n", "AUTHENTICATE PLAIN", "AUTHENTICATE PLAIN AGEAYg==",
	"SELECT INBOX (CONDSTORE)", "EXAMINE &AOQ-&- (QRESYNC (1 2 3:9,11 (1,2 3,4)))",
	`CREATE a/b/ (USE (\Sent))`, "DELETE a", `RENAME a "b c"`, "SUBSCRIBE a", "UNSUBSCRIBE a",
	`LIST "" *`, `LSUB a/ "%"`, "STATUS INBOX (MESSAGES SIZE DELETED MAILBOXID)",
	`LIST (SUBSCRIBED RECURSIVEMATCH REMOTE) "" (a% "b*") RETURN (CHILDREN SPECIAL-USE STATUS (UNSEEN))`,
	`GETQUOTA ""`, "GETQUOTAROOT INBOX", `SETQUOTA "" (STORAGE 1)`,
	"APPEND INBOX (\\Seen x) \" 1-Jan-2020 10:00:00 +0200\" {3}\r\na\nb UTF8 (~{1+}\r\nc)",
	"UID REPLACE 1 Drafts () {1+}\r\na", "COPY 1:*,3 Sent", "UID MOVE $ Trash", "EXPUNGE", "UID EXPUNGE 2:1",
	`STORE 1 (UNCHANGEDSINCE 5) -FLAGS.SILENT (\Seen $Junk)`, `UID STORE * FLAGS \Draft a`,
	"UID SORT (REVERSE DATE SUBJECT DISPLAYTO) UTF-8 TEXT text", "THREAD REFERENCES US-ASCII ALL",
	"UIDBATCHES 500 1:2", "FETCH 1 FULL",
	"UID FETCH 1:* (MODSEQ EMAILID THREADID PREVIEW (LAZY)) (CHANGEDSINCE 1 VANISHED PARTIAL -1:-5)",
	`FETCH 1 (BODY.PEEK[1.2.HEADER.FIELDS.NOT (To "x y")]<1.2> BODY[] BODY[1.MIME] BODY[TEXT] BODYSTRUCTURE)`,
	"FETCH 1 (RFC822 RFC822.HEADER RFC822.TEXT BINARY.PEEK[1]<0.1> BINARY.SIZE[2.1])",
	"SEARCH CHARSET UTF-8 OR (UNSEEN 1:3) NOT TEXT {2}\r\nä HEADER a \"\" BODY b FROM c UID 1:* $",
	`UID SEARCH RETURN (MIN MAX COUNT SAVE PARTIAL 1:5) MODSEQ "/flags/a" all 5 LARGER 1 SMALLER 9 NEW`,
	`SEARCH RETURN () SINCE 1-Feb-2020 SENTON "02-feb-2020" UNKEYWORD a EMAILID M1 THREADID T1`,
}

// parseAll reads and parses the commands in some bytes, as a session does.
func parseAll(data []byte, in stateSet, enabled extensionSet) (list []*command) {
	reader := bufio.NewReaderSize(bytes.NewReader(data), 64)
	for {
		r, err := readRequest(reader, preAuthCommandMax, func(r *rawCommand, n, total int64, wait bool) error {
			if (total > 1000 && !r.hasMessageLiterals()) || total > 2000 {
				return statusNo("LIMIT", "Too long.")
			}
			return nil
		})
		if err != nil {
			return list
		}
		list = append(list, parseCommand(r, in, enabled))
	}
}

func TestEverySampleIsOneValidCommand(t *testing.T) {
	for _, sample := range samples {
		list := parseAll([]byte("a "+sample+"\r\n"), anyState, qresync)
		if len(list) != 1 || list[0].rejection != nil {
			t.Errorf("%q is %d commands; the first: %v", sample, len(list), list[0].rejection)
		}
	}
}

// No bytes crash the parser, and none of them get into a response as the end of a line.
//
//fuzz:strangers
func FuzzCommand(f *testing.F) {
	for _, sample := range samples {
		f.Add([]byte("a "+sample+"\r\n"), uint8(qresync))
	}
	f.Fuzz(func(t *testing.T, data []byte, enabled uint8) {
		for _, c := range parseAll(data, anyState, extensionSet(enabled)) {
			text := c.tag + c.name
			if c.rejection != nil {
				text += c.rejection.Error()
			} else if c.run == nil {
				t.Fatalf("%s has neither an action nor an error", c.name)
			}
			if c.tag == "" || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
				t.Fatalf("the response would have the tag %q and %q", c.tag, text)
			}
		}
		if address, password, _ := parseSASLPlain(string(data)); strings.Contains(address+password, "\x00") {
			t.Fatalf("PLAIN made %q and %q", address, password)
		}
		if text := string(data); utf8.ValidString(text) {
			if name, ok := decodeUTF7(encodeUTF7(text)); !ok || name != text {
				t.Fatalf("the name %q came back as %q", text, name)
			}
		}
	})
}
