package compat

import (
	"encoding/xml"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/emersion/go-imap/v2"
)

// This file defines the content of new fixtures that needs feature level 4. Other content has fields of that level too:
// the owners of buckets, the changed identities and the object versions/reverted.

// restoreFormerCluster forms the cluster from the backup of another one, which has a replicated bucket with a history.
// It returns the restored versions.
func (g *generator) restoreFormerCluster() []objectEntry {
	former := &generator{}
	defer former.stopProcesses(syscall.SIGKILL)
	former.startEmptyNodes(g.t)
	former.formCluster()
	former.importMainKey()
	former.createReplicaPair("restored", "restored-replica")
	former.putObject("restored/file", "replaced before the backup")
	former.deleteObject("restored/file")
	former.putObject("restored/file", "from the backup")
	former.startReplication("restored", "restored-replica")
	repository := filepath.Join(former.root, repositoryDir)
	former.runCommand(0, "backup create --allow-local --new "+repository, backupPassphrase())

	g.restoreBackup(repository)
	g.runCommands("node confirm-recovery")
	g.Warnings = append(g.Warnings, "replication-restored")
	return g.mapVersionIDs(former.manifest).Objects
}

// writeCopiedParts completes one upload with a copied part, and leaves another one open.
func (g *generator) writeCopiedParts(source, content string) {
	copyPart := func(path string) uploadEntry {
		u := g.uploadParts(path, nil)
		var part struct {
			ETag, ChecksumSHA256 string
		}
		check(g.t, xml.Unmarshal(g.sendOK(request{
			Header: []string{"X-Amz-Copy-Source: " + source},
			Line:   strings.Replace(u.Complete.Line, "POST", "PUT", 1) + "&partNumber=1",
		}).body, &part))
		u.Complete.Body = fmt.Sprintf("<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>%s</ETag>"+
			"<ChecksumSHA256>%s</ChecksumSHA256></Part></CompleteMultipartUpload>", part.ETag, part.ChecksumSHA256)
		u.Object = newObjectEntry(path, content, nil)
		return u
	}
	completed := copyPart("objects/part-copy")
	g.createObject(completed.Complete, completed.Object)
	g.Uploads = append(g.Uploads, copyPart("objects/open-part-copy"))
}

// writeBoundPolicy sets a policy with numeric conditions on the time. Its principals are a user, to whom userKeyID
// belongs, and an access key that has the name of a deleted user.
func (g *generator) writeBoundPolicy(user, userKeyID string) {
	const namesake = "namesake"
	g.writeFormerUser(namesake)
	g.Secrets[namesake] = derivePassword(namesake)
	g.runCommand(0, "key import "+namesake+" --reuse-name --name "+namesake, g.Secrets[namesake])

	allow := func(key, operator string) string {
		return fmt.Sprintf(`{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::policy/%s",`+
			`"Principal":{"AWS":["arn:aws:iam:::user/%s",%q]},"Condition":{%q:{"aws:EpochTime":"1"}}}`,
			key, user, namesake, operator)
	}
	g.sendOK(request{Line: "PUT /policy"})
	g.sendOK(request{
		Line: "PUT /policy?policy",
		Body: `{"Version":"2012-10-17","Statement":[` +
			allow("allowed", "NumericGreaterThan") + "," + allow("expired", "NumericLessThan") + "]}",
	})
	g.putObject("policy/allowed", "allowed")
	g.putObject("policy/expired", "expired")
	for _, id := range []string{userKeyID, namesake} {
		g.addProbe(200, request{KeyID: id, Line: "GET /policy/allowed"})
		g.addProbe(403, request{KeyID: id, Line: "GET /policy/expired"})
	}
}

// writePurgedMail leaves a purge mark for the inbox, which must be empty.
func (g *generator) writePurgedMail() {
	g.deliverMail(mailAddress, "purged", "A purged message.")
	client := g.loginToMail()
	defer client.Close()
	_, err := client.Select("INBOX", nil).Wait()
	check(g.t, err)
	check(g.t, client.Store(imap.SeqSetNum(1), &imap.StoreFlags{Flags: []imap.Flag{imap.FlagDeleted}}, nil).Close())
	check(g.t, client.Expunge().Close())
	g.runCommand(0, "mail purge --yes "+mailAddress, derivePassword("mail"))
}

// writeFailedBackup records a failed attempt. The status reports it only if another backup has been completed.
func (g *generator) writeFailedBackup() {
	if _, err := g.tryCommand(0, "backup create "+g.t.TempDir(), backupPassphrase()); err == nil {
		g.t.Error("a backup to an empty directory succeeded without --new")
	}
	g.Warnings = append(g.Warnings, "backup-failed")
}
