package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/emersion/go-imap/v2"

	"granary/core/api/admin/backupapi"
)

// This file defines the content of new fixtures that needs feature level 8, what 0.8.0 has added to imports and
// backups, and the checks that only this content needs. The moves and flags of writeMail have mail format 2.

// writeAliases gives a bucket one alias that it keeps, and one that is removed again.
func (g *generator) writeAliases() {
	g.sendOK(request{Line: "PUT /aliased"})
	g.putObject("aliased/file", "has two paths")
	g.runCommands("bucket alias aliased nickname", "bucket alias aliased former-name", "bucket unalias former-name")

	g.addProbeWith(request{API: "admin", Line: "GET /v1/buckets/aliased"}, "/aliases/count=1", "/aliases/0=nickname")
	g.addProbe(200, request{Line: "GET /nickname/file"})
	g.addProbe(404, request{Line: "GET /former-name/file"})
}

// probeConsistency records that the choice of writeSettings differs from the default. Earlier levels store both alike.
func (g *generator) probeConsistency() {
	const isDefault = "/consistency_is_default=true"
	probes := []probe{{
		request: request{API: "admin", Line: "GET /v1/buckets/items"},
		Status:  200,
		Fields:  []string{"/consistency=monotonic", isDefault},
	}, {
		request: request{API: "admin", Line: "GET /v1/buckets/settings"},
		Status:  200,
		Fields:  []string{"/consistency=read-after-write"},
		Absent:  []string{isDefault},
	}}
	g.checkProbes(probes)
	g.Probes = append(g.Probes, probes...)
}

// writeCopiedItem stores one K2V item as replication and imports do, and one as a client does.
func (g *generator) writeCopiedItem() {
	g.sendOK(request{Line: "PUT /copies"})
	g.sendOK(request{
		API:    "k2v",
		Line:   "POST /copies",
		Header: []string{"X-Granary-Replication: true"},
		Body:   `[{"pk":"p","sk":"copy","v":"Y29weQ=="}]`,
	})
	g.sendOK(request{API: "k2v", Line: "PUT /copies/p?sort_key=original", Body: "original"})

	export := probe{
		request: request{API: "admin", Line: "GET /v1/contents/items?bucket=copies"},
		Status:  200,
		Fields:  []string{"/items/0/sk=copy", "/items/0/copy=true", "/items/1/sk=original"},
		Absent:  []string{"/items/1/copy=true"},
	}
	g.checkProbes([]probe{export})
	g.Probes = append(g.Probes, export)
}

// writeLargePolicy sets a bucket policy above the earlier limit of 20 KiB. It must follow writeTransfer.
func (g *generator) writeLargePolicy() {
	var resources []string
	for i := range 700 {
		resources = append(resources, fmt.Sprintf(`"arn:aws:s3:::folders/folder-%03d/*"`, i))
	}
	g.sendOK(request{Line: "PUT /folders"})
	g.sendOK(request{
		Line: "PUT /folders?policy",
		Body: `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:GetObject",` +
			`"Principal":{"AWS":["` + heir + `"]},"Resource":[` + strings.Join(resources, ",") + "]}]}",
	})
	g.putObject("folders/folder-699/file", "allowed")
	g.addProbe(200, request{KeyID: heir, Line: "GET /folders/folder-699/file"})
	g.addProbe(403, request{KeyID: heir, Line: "GET /folders/folder-700/file"})
}

// writeImport imports a directory and finishes the move, which tags the bucket and marks the copy. The file is as large
// as all fixtures of a release may be, so the backup fixture fits only if its content is compressed.
func (g *generator) writeImport() {
	dir, content := g.t.TempDir(), textContent("imported", releaseBytesMax)
	file, date := filepath.Join(dir, "file"), time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	writeFile(g.t, file, []byte(content))
	check(g.t, os.Chtimes(file, date, date))
	g.sendOK(request{Line: "PUT /imported"})
	g.runCommands("import "+dir+" imported", "import "+dir+" imported --apply-rules")
	g.Objects = append(g.Objects, newObjectEntry("imported/file", content, nil))

	// Only an importer sees the tags and the mark. Most of their text depends on the directory's path.
	probeAsImporter := func(line, text string) {
		p := g.newProbe(200, request{Line: line, Header: []string{"X-Granary-Read-Through: off"}})
		if !slices.ContainsFunc(p.Fields, func(field string) bool { return strings.Contains(field, text) }) {
			g.t.Errorf("%s: no field has %q: %q", line, text, p.Fields)
		}
		g.Probes = append(g.Probes, p)
	}
	probeAsImporter("GET /imported?tagging", "/Value=finished")
	probeAsImporter("HEAD /imported/file", "X-Granary-Import=")
	g.addProbe(404, request{Line: "GET /imported?tagging"})
}

// writeReplacedTags changes the tags of an object in a replicated bucket, which records a checksum of the former ones.
// The bucket is that of restoreFormerCluster, whose destination must be unreachable.
func (g *generator) writeReplacedTags() {
	g.sendOK(request{Line: "PUT /restored/tagged", Body: "tagged", Header: []string{"X-Amz-Tagging: former=yes"}})
	g.sendOK(request{
		Line: "PUT /restored/tagged?tagging",
		Body: "<Tagging><TagSet><Tag><Key>replaced</Key><Value>yes</Value></Tag></TagSet></Tagging>",
	})
	g.addProbe(200, request{Line: "GET /restored/tagged?tagging"})
}

// writeMarkedRow stores an object while the last node is stopped, so that the others mark its row.
func (g *generator) writeMarkedRow() {
	const key = "marked-row"
	const mark = "\x07\xf5" // the CBOR of replica.storedRow.IsMarked, which ends the record
	const recordSizeMax = 500

	last := len(g.processes) - 1
	check(g.t, g.processes[last].Process.Signal(syscall.SIGTERM))
	check(g.t, g.processes[last].Wait())
	g.processes = g.processes[:last]
	g.putObject("objects/"+key, "written to two of three replicas")
	g.awaitLogRecord("the mark of a row", func(log []byte) bool {
		return slices.ContainsFunc(bytes.Split(log, []byte(key))[1:], func(rest []byte) bool {
			return bytes.Contains(rest[:min(len(rest), recordSizeMax)], []byte(mark))
		})
	})

	g.restartProcesses()
	g.await(func() error { // until the last node has the row too
		_, err := g.tryCommand(0, "verify --full --wait", "")
		return err
	})
}

// awaitLogRecord waits until the first node's write-ahead log has the result of background work that no command shows.
func (g *generator) awaitLogRecord(what string, hasRecord func(log []byte) bool) {
	g.await(func() error {
		logs, err := filepath.Glob(filepath.Join(g.dataDir(0), "metadata.db-log?"))
		check(g.t, err)
		if !slices.ContainsFunc(logs, func(path string) bool { return hasRecord(readFile(g.t, path)) }) {
			return fmt.Errorf("the log lacks %s", what)
		}
		return nil
	})
}

// writeBackupAccess reports a run to an S3 destination, as backup create --key does. A real run would need a second
// store. It must follow writeFailedBackup, whose destination is the second. finishBackup records the probe.
func (g *generator) writeBackupAccess() {
	const destination = "https://backup.invalid/granary"
	for _, report := range []backupapi.RunReport{
		{Destination: destination, Event: backupapi.RunStarted, Key: "GKBACKUP", Region: "eu-west-1"},
		{Destination: destination, Event: backupapi.RunCompleted, Repository: "remote", Run: "first"},
	} {
		g.callAdmin("", "/v1/backup/runs", report, &backupapi.RunReceipt{})
	}
	g.checkProbes([]probe{{
		request: request{API: "admin", Line: "GET /v1/backup/runs"},
		Status:  200,
		Fields:  []string{"/destinations/2/key=GKBACKUP", "/destinations/2/region=eu-west-1"},
	}})
}

// writeHeaderIndex fills a mailbox with copies of the inbox's two messages, and searches it. A server stores the last
// page of a mailbox's header keys once that has 16 new ones.
func (g *generator) writeHeaderIndex() {
	g.IndexedMailbox = "Indexed"
	client := g.loginToMail()
	defer client.Close()
	check(g.t, client.Create(g.IndexedMailbox, nil).Wait())
	_, err := client.Select("INBOX", nil).Wait()
	check(g.t, err)
	for range 8 {
		_, err = client.Copy(imap.SeqSetNum(1, 2), g.IndexedMailbox).Wait()
		check(g.t, err)
	}
	g.Mail = g.listMail()

	g.checkHeaderSearch()
	g.awaitLogRecord("a page of header keys",
		func(log []byte) bool { return bytes.Contains(log, []byte("/000000.headers")) })
}

// checkHeaderSearch searches IndexedMailbox for a subject, which the stored header keys decide.
func (c *cluster) checkHeaderSearch() {
	client := c.loginToMail()
	defer client.Close()
	_, err := client.Select(c.IndexedMailbox, &imap.SelectOptions{ReadOnly: true}).Wait()
	check(c.t, err)
	subject := imap.SearchCriteriaHeaderField{Key: "Subject", Value: "flagged"}
	found, err := client.Search(&imap.SearchCriteria{Header: []imap.SearchCriteriaHeaderField{subject}}, nil).Wait()
	check(c.t, err)
	if got, want := found.AllSeqNums(), []uint32{1, 3, 5, 7, 9, 11, 13, 15}; !slices.Equal(got, want) {
		c.t.Errorf("the search in %s has found %v, want %v", c.IndexedMailbox, got, want)
	}
}

// writeMailImport imports the only message of a second account, and moves it out of the inbox. Only its receipt then
// tells another import that it is not missing.
func (g *generator) writeMailImport() {
	g.MailImportSource = "source@example.org"
	g.runCommand(0, "mail user add "+g.MailImportSource, derivePassword("mail"))
	g.deliverMail(g.MailImportSource, "imported", "An imported message.")
	g.importMail(1)

	client := g.loginToMail()
	defer client.Close()
	inbox, err := client.Select("INBOX", nil).Wait()
	check(g.t, err)
	_, err = client.Move(imap.SeqSetNum(inbox.NumMessages), "Projects").Wait()
	check(g.t, err)
	g.importMail(0)
	g.Mail = g.listMail()
}

// importMail imports the mail of MailImportSource, and checks the number of messages that were copied.
func (c *cluster) importMail(want int) {
	password, file := derivePassword("mail"), filepath.Join(c.t.TempDir(), "password")
	writeFile(c.t, file, []byte(password+"\n"))
	source := url.URL{Scheme: "imap", User: url.User(c.MailImportSource), Host: c.addrs[0]["mail_imap"]}
	command := "mail import " + mailAddress + " --json --from " + source.String() + " --from-password-file " + file

	var mailboxes []struct {
		Copied int `json:"copied"`
	}
	check(c.t, json.Unmarshal(c.runCommand(0, command, password), &mailboxes))
	copied := 0
	for _, m := range mailboxes {
		copied += m.Copied
	}
	if copied != want {
		c.t.Errorf("the mail import has copied %d messages, want %d", copied, want)
	}
}
