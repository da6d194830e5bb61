//go:build linux

// Package compare implements "bench mail-compare", which parses messages with Dovecot and with core/mail/mime
// and compares ENVELOPE, BODY, BODYSTRUCTURE, every section, PREVIEW and the sent date. It fails on any
// difference that known.txt does not list. Line endings are converted to CRLF first, because Dovecot converts
// them and granary does not.
//
//	go run ./bench mail-compare [-v] [FILE...]
//
// Without arguments it uses the test messages of core/mail/mime, of Python (Debian's libpython3.11-testsuite)
// and of the Go module enmime, which it downloads.
package compare

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"granary/bench/internal/dovecot"
	"granary/bench/internal/harness"
	"granary/bench/internal/mail/client"
)

//go:embed known.txt
var knownDifferences string

const (
	enmime         = "github.com/jhillyerd/enmime/v2@v2.5.0"
	user, password = "compare@example.org", "compare"
)

// Main runs the mail-compare subcommand.
func Main(ctx context.Context, h *harness.Harness) (err error) {
	verbose := h.Flags.Bool("v", false, "print known differences too")
	if err := h.ParseFlags(); err != nil {
		return err
	}
	files := h.Flags.Args()
	if len(files) == 0 {
		if files, err = corpusFiles(); err != nil {
			return err
		}
	}
	users := map[string]string{user: password}
	server, err := dovecot.Start(ctx, dovecot.Options{Users: users})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	conn, err := net.Dial("tcp", server.IMAP)
	if err != nil {
		return err
	}
	session, err := client.Login(conn, user, password)
	if err != nil {
		return err
	}
	defer session.Close()
	if _, err := session.Do("SELECT INBOX"); err != nil {
		return err
	}
	return compareAll(session, files, *verbose)
}

// corpusFiles returns the paths of the default test messages.
func corpusFiles() ([]string, error) {
	download := exec.Command("go", "mod", "download", "-json", enmime)
	download.Dir = os.TempDir() // outside our module, whose go.sum must not change
	out, err := download.Output()
	var module struct{ Dir string }
	if err := errors.Join(err, json.Unmarshal(out, &module)); err != nil {
		return nil, fmt.Errorf("download of %s: %w", enmime, err)
	}
	var files []string
	for _, pattern := range []string{"core/mail/mime/testdata/*.eml",
		"/usr/lib/python3.11/test/test_email/data/msg_*.txt", module.Dir + "/testdata/*/*.raw"} {
		found, err := filepath.Glob(pattern)
		if len(found) == 0 {
			return nil, errors.Join(err, fmt.Errorf("no %s: run this in the root of the repository, and "+
				"install libpython3.11-testsuite", pattern))
		}
		files = append(files, found...)
	}
	return files, nil
}

func compareAll(session *client.IMAP, files []string, verbose bool) error {
	var asked, different, unknown int
	for _, file := range files {
		message, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		message = bytes.ReplaceAll(message, []byte("\r\n"), []byte("\n"))
		message = bytes.ReplaceAll(message, []byte("\n"), []byte("\r\n"))
		if err := session.Append("INBOX", message); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		for _, q := range queriesFor(message) {
			theirs, err := q.askDovecot(session)
			if err != nil {
				return fmt.Errorf("%s: %w", file, err)
			}
			if asked++; theirs == q.granaryResult {
				continue
			}
			different++
			listed := isKnownDifference(filepath.Base(file), q.item)
			if !listed {
				unknown++
			}
			if !listed || verbose {
				printDifference(filepath.Base(file), q, theirs)
			}
		}
	}
	fmt.Printf("%d messages, %d answers, %d differences\n", len(files), asked, different)
	if unknown > 0 {
		return fmt.Errorf("%d differences are not in known.txt", unknown)
	}
	return nil
}

// isKnownDifference reports whether known.txt lists a difference from Dovecot for the given message file and
// FETCH item.
func isKnownDifference(name, item string) bool {
	for line := range strings.Lines(knownDifferences) {
		if words := strings.Fields(line); slices.Index(words, name) == 0 && slices.Contains(words, item) {
			return true
		}
	}
	return false
}

// printDifference prints both servers' results, starting shortly before their first difference.
func printDifference(name string, q query, theirs string) {
	same := 0
	for same < min(len(theirs), len(q.granaryResult)) && theirs[same] == q.granaryResult[same] {
		same++
	}
	from := max(0, same-30)
	fmt.Printf("%s %s\n  Dovecot %.110q\n  granary %.110q\n", name, q.item, theirs[from:], q.granaryResult[from:])
}
