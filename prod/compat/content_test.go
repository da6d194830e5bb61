package compat

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/emersion/go-imap/v2"

	"granary/core/s3/auth"
)

// This file defines the content of new fixtures. Random and encrypted bytes do not compress, so use few.

const (
	blockSize = 32<<10 + 1          // the smallest object that is not inline
	codedSize = 1<<20 + 128<<10 + 1 // two blocks that are coded at once, the second with padding
	lifetime  = "36160d"            // 99 years; the limit is 100
	lateKey   = "only-in-the-log"
)

func randomContent(name string, size int) string {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte(deriveKey(name))).Read(b)
	return string(b)
}

// textContent returns compressible content in which no two blocks are equal.
func textContent(name string, size int) string {
	var b strings.Builder
	for b.Len() < size {
		b.WriteString(strings.Repeat(fmt.Sprintf("%s after byte %d\r\n", name, b.Len()), 10_000))
	}
	return b.String()[:size]
}

func base64SHA256(content string) string {
	sum := sha256.Sum256([]byte(content))
	return base64.StdEncoding.EncodeToString(sum[:])
}

func (g *generator) runCommands(commands ...string) {
	g.t.Helper()
	for _, command := range commands {
		if _, err := g.tryCommand(0, command, ""); err != nil {
			g.t.Error(err)
		}
	}
}

// recordOverwrite updates the manifest after a write or deletion that created the given version of BUCKET/KEY.
func (g *generator) recordOverwrite(path, versionID string) {
	var kept []objectEntry
	for _, o := range g.Objects {
		if o.Bucket+"/"+o.Key == path {
			if o.Current, o.VersionID = false, cmp.Or(o.VersionID, "null"); o.VersionID == cmp.Or(versionID, "null") {
				continue
			}
		}
		kept = append(kept, o)
	}
	g.Objects = kept
}

// createObject sends the request that creates o, and returns the version ID.
func (g *generator) createObject(q request, o objectEntry) string {
	o.VersionID = g.sendOK(q).header.Get("X-Amz-Version-Id")
	g.recordOverwrite(o.Bucket+"/"+o.Key, o.VersionID)
	g.Objects = append(g.Objects, o)
	return o.VersionID
}

func (g *generator) putObject(path, content string, header ...string) (versionID string) {
	return g.createObject(request{Line: "PUT /" + auth.EscapePath(path), Body: content, Header: header},
		newObjectEntry(path, content, header))
}

func (g *generator) deleteObject(path string) {
	g.recordOverwrite(path, g.sendOK(request{Line: "DELETE /" + path}).header.Get("X-Amz-Version-Id"))
}

// uploadParts starts a multipart upload with checksums, and leaves it open.
func (g *generator) uploadParts(path string, header []string, parts ...string) uploadEntry {
	var created struct {
		ID string `xml:"UploadId"`
	}
	check(g.t, xml.Unmarshal(g.sendOK(request{
		Line:   "POST /" + path + "?uploads",
		Header: append([]string{"X-Amz-Checksum-Algorithm: SHA256"}, header...),
	}).body, &created))
	target, list := "/"+path+"?uploadId="+created.ID, ""
	for i, part := range parts {
		r := g.sendOK(request{
			Line:   fmt.Sprint("PUT ", target, "&partNumber=", i+1),
			Body:   part,
			Header: append([]string{"X-Amz-Checksum-Sha256: " + base64SHA256(part)}, header...),
		})
		list += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag><ChecksumSHA256>%s</ChecksumSHA256>"+
			"</Part>", i+1, r.header.Get("ETag"), base64SHA256(part))
	}
	return uploadEntry{request{
		Line:   "POST " + target,
		Header: header,
		Body:   "<CompleteMultipartUpload>" + list + "</CompleteMultipartUpload>",
	},
		newObjectEntry(path, strings.Join(parts, ""), header)}
}

// newProbe records the response to a request, which must have the given status.
func (g *generator) newProbe(status int, q request) probe {
	g.t.Helper()
	r := g.send(q)
	if r.status != status {
		g.t.Errorf("%s: status %d, want %d: %.500s", q.Line, r.status, status, r.body)
	}
	return probe{request: q, Status: status, Fields: slices.DeleteFunc(responseFields(g.t, r), isVolatile)}
}

func (g *generator) addProbe(status int, q request) {
	g.t.Helper()
	g.Probes = append(g.Probes, g.newProbe(status, q))
}

// addStatusProbe records only the status, for a response that contains new secrets.
func (g *generator) addStatusProbe(status int, q request) {
	g.t.Helper()
	p := g.newProbe(status, q)
	p.Fields = nil
	g.Probes = append(g.Probes, p)
}

// addProbeWith records a successful response, which must also have the given fields, even if they are volatile.
func (g *generator) addProbeWith(q request, fields ...string) {
	g.t.Helper()
	p := g.newProbe(200, q)
	p.Fields = slices.Compact(slices.Sorted(slices.Values(append(p.Fields, fields...))))
	g.checkProbes([]probe{p})
	g.Probes = append(g.Probes, p)
}

func (g *generator) importMainKey() {
	g.Secrets[mainKeyID] = derivePassword("access key")
	g.runCommand(0, "key import "+mainKeyID+" --name main --create-buckets --enable-object-lock --set-dates",
		g.Secrets[mainKeyID])
}

func (g *generator) writeBuckets() {
	for _, bucket := range []string{"objects", "versions", "locked", "settings", "items", logBucket, "deleted"} {
		g.sendOK(request{Line: "PUT /" + bucket})
	}
	g.sendOK(request{Line: "DELETE /deleted"})
}

func (g *generator) writeContent() {
	g.writeObjects()
	g.writeVersions()
	g.writeLocks()
	g.writeIdentities()
	g.writeSettings()
	g.writeItems()
	g.writeTransfer()
	g.writeAliases()
	g.probeConsistency()
	g.writeCopiedItem()
	if g.isPlain() { // each login costs a slow hash
		g.writeAccount()
		g.writeTrash()
		g.writeTrashAllowance()
		g.writeLinks()
		g.writeLargePolicy()
		g.writeImport()
		g.writeHeaderIndex()
		g.writeMailImport()
	}
	if g.encrypted { // the restore in the plain fixture has paused replication
		g.writeDatedDeletion()
		g.writeReplacedTags()
	}
	if g.coded {
		g.writeMarkedRow()
	}
	g.putObject(logBucket+"/overwritten", "before the snapshot")
	g.putObject(logBucket+"/deleted", "before the snapshot")
}

func (g *generator) writeAfterSnapshot() {
	g.putObject(logBucket+"/"+lateKey, textContent(lateKey, 3000))
	g.putObject(logBucket+"/created", textContent("created", blockSize))
	g.putObject(logBucket+"/overwritten", "after the snapshot")
	g.deleteObject(logBucket + "/deleted")
}

func (g *generator) writeObjects() {
	g.putObject("objects/inline", "hello", "Content-Type: text/plain", "Cache-Control: max-age=60",
		"Content-Disposition: attachment", "Content-Encoding: identity", "Content-Language: fr",
		"Expires: Thu, 01 Jan 2099 00:00:00 GMT", "X-Amz-Website-Redirect-Location: /empty",
		"X-Amz-Meta-Color: blue", "X-Amz-Tagging: a=1&b=2", "X-Amz-Checksum-Crc32: NhCmhg==")
	g.putObject("objects/empty", "")
	g.putObject("objects/public/été 穀.txt", "hello", "X-Amz-Checksum-Sha256: "+base64SHA256("hello"))
	g.putObject("objects/value-file", textContent("value", 3000))
	g.putObject("objects/conditional", "created if absent", "If-None-Match: *")
	g.putObject("objects/deleted", "deleted")
	g.deleteObject("objects/deleted")
	random := randomContent("plain", blockSize)
	if g.encrypted {
		random += random // two encrypted pieces
	}
	g.putObject("objects/plain-block", random)
	g.createObject(request{Line: "PUT /objects/copy", Header: []string{"X-Amz-Copy-Source: objects/plain-block"}},
		newObjectEntry("objects/copy", random, nil))
	g.putObject("objects/sse-c-inline", "a secret", ssecHeader()...)

	parts := []string{"the last part"}
	if g.coded {
		g.runCommands("bucket storage-class objects STANDARD_IA")
	} else if !g.encrypted {
		g.putObject("objects/sse-c-block", textContent("secret", blockSize), ssecHeader()...)
	}
	if !g.encrypted {
		g.putObject("objects/compressible", textContent("text", codedSize))
		parts = slices.Insert(parts, 0, textContent("part", 5<<20+7))
	}
	for _, u := range []uploadEntry{g.uploadParts("objects/multipart", nil, parts...),
		g.uploadParts("objects/sse-c-multipart", ssecHeader(), "a secret part")} {
		g.createObject(u.Complete, u.Object)
	}
	g.addProbe(206, request{Line: fmt.Sprint("GET /objects/multipart?partNumber=", len(parts))})

	g.runCommands("bucket lifecycle objects --abort-uploads " + lifetime) // the default is a week
	g.Uploads = []uploadEntry{g.uploadParts("objects/open", nil, "an open part"),
		g.uploadParts("objects/sse-c-open", ssecHeader(), "an open secret")}
	g.writeCopiedParts("objects/inline", "hello")
}

func (g *generator) writeVersions() {
	setVersioning := func(status string) {
		g.sendOK(request{
			Line: "PUT /versions?versioning",
			Body: "<VersioningConfiguration><Status>" + status + "</Status></VersioningConfiguration>",
		})
	}
	g.putObject("versions/history", "from before versioning")
	g.putObject("versions/untouched", "also from before versioning")
	setVersioning("Enabled")
	g.putObject("versions/history", textContent("second", blockSize))
	g.deleteObject("versions/history")
	g.putObject("versions/history", "third", "If-None-Match: *")
	g.sendOK(request{
		Line: "PUT /versions/history?tagging",
		Body: "<Tagging><TagSet><Tag><Key>added</Key><Value>later</Value></Tag></TagSet></Tagging>",
	})
	g.putObject("versions/hidden", "behind a delete marker")
	g.deleteObject("versions/hidden")

	g.putObject("versions/reverted", "current again")
	removed := g.sendOK(request{Line: "PUT /versions/reverted", Body: "removed"}).header.Get("X-Amz-Version-Id")
	g.sendOK(request{Line: "DELETE /versions/reverted?versionId=" + removed})
	g.addProbe(404, request{Line: "GET /versions/reverted?versionId=" + removed})

	setVersioning("Suspended")
	g.putObject("versions/suspended", "a null version")
	g.writeNullVersion()
	setVersioning("Enabled")
}

func (g *generator) writeLocks() {
	const lock = "X-Amz-Object-Lock-"
	g.runCommands("bucket versioning locked --enable", "bucket lock locked --governance "+lifetime+" --yes")
	governed := g.putObject("locked/governance", "has the default retention")
	retained := g.putObject("locked/compliance", "retained", lock+"Mode: COMPLIANCE",
		lock+"Retain-Until-Date: "+time.Now().UTC().AddDate(99, 0, 0).Format(time.RFC3339))
	held := g.putObject("locked/hold", "held")
	g.sendOK(request{Line: "PUT /locked/hold?legal-hold", Body: "<LegalHold><Status>ON</Status></LegalHold>"})

	bypass := []string{"X-Amz-Bypass-Governance-Retention: true"}
	g.addProbe(403, request{Line: "DELETE /locked/governance?versionId=" + governed})
	g.addProbe(403, request{Line: "DELETE /locked/compliance?versionId=" + retained, Header: bypass})
	g.addProbe(403, request{Line: "DELETE /locked/hold?versionId=" + held, Header: bypass})

	// The key may bypass governance, so the last two refusals are due to the locks.
	control := g.sendOK(request{Line: "PUT /locked/bypassed"}).header.Get("X-Amz-Version-Id")
	g.sendOK(request{Line: "DELETE /locked/bypassed?versionId=" + control, Header: bypass})
}

func (g *generator) writeIdentities() {
	createKey := func(args string) string {
		key := g.matchOutput("key create "+args, `key id +(\S+)\nsecret +(\S+)`)
		g.Secrets[key[1]] = key[2]
		return key[1]
	}
	policy := filepath.Join(g.t.TempDir(), "policy.json")
	writeFile(g.t, policy, []byte(`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:GetObject",`+
		`"Resource":"arn:aws:s3:::objects/*"}]}`))
	g.writeFormerUser("anna")
	g.runCommands("group create family --policy "+policy, "user create anna --group family --reuse-name",
		"user create ben --group family", "role create deploy", "policy set role/deploy "+policy,
		"provider add ci https://id.invalid --audience granary --skip-check",
		"trust add role/deploy --provider ci --claim sub=deploy")
	member, disabled := createKey("laptop --user anna"), createKey("phone --user ben")
	reader, revoked := createKey("reader --expires "+lifetime), createKey("revoked")
	g.runCommands("bucket allow objects --key reader --read", "bucket allow objects --key revoked --read",
		"key delete revoked", "user disable ben", "key quota main 10G", "bucket public objects --prefix public/")
	for _, id := range []string{member, reader} {
		g.addProbe(200, request{KeyID: id, Line: "GET /objects/inline"})
		g.addProbe(403, request{KeyID: id, Line: "DELETE /objects/inline"})
	}
	g.writeBoundGrant("anna", member)
	g.writeBoundPolicy("anna", member)
	for _, id := range []string{disabled, revoked, anonymous} {
		g.addProbe(403, request{KeyID: id, Line: "GET /objects/inline"})
	}
	g.addProbe(200, request{KeyID: anonymous, Line: "GET /objects/" + auth.EscapePath("public/été 穀.txt")})

	g.AdminToken = g.matchOutput("token create test --scope admin", `granary-admin-\S+`)[0]
	g.ShareLink = g.matchOutput("share create objects --expires "+lifetime, `#(\S+)`)[1]
}

// writeSettings configures a bucket that stays empty, so that nothing expires and no event is sent.
func (g *generator) writeSettings() {
	g.runCommands("bucket cors settings --allow https://example.org --methods GET,PUT",
		"bucket lifecycle settings --prefix log/ --expire 30d", "bucket quota settings --size 1G --objects 1000",
		"bucket tags settings team=blue", "bucket website settings --enable --error 404.html",
		"bucket consistency settings read-after-write", "bucket encryption settings --block-sse-c",
		"bucket acls settings --enable", "bucket allow settings --key reader --read --prefix docs/",
		"bucket block-public settings --enable", "bucket offline-reads settings --max-age 3d",
		"object-lock limit 90d --bucket settings", "webhook set events https://hook.invalid --buckets settings")
}

func (g *generator) writeItems() {
	const item = "/items/p?sort_key="
	for _, pair := range [][2]string{{"single", "one"}, {"conflict", "left"}, {"conflict", "right"},
		{"deleted", "gone"}} {
		g.sendOK(request{API: "k2v", Line: "PUT " + item + pair[0], Body: pair[1]})
	}
	g.sendOK(request{API: "k2v", Line: "DELETE " + item + "deleted", Header: g.causalityHeader(item + "deleted")})
	lock := request{API: "k2v", Line: "PUT " + item + "lock", Body: "anna", Header: []string{"If-None-Match: *"}}
	g.sendOK(lock)
	g.addProbe(412, lock)
	g.await(func() error { // the index is updated in the background
		index := responseFields(g.t, g.sendOK(request{API: "k2v", Line: "GET /items"}))
		if !slices.Contains(index, "/partitionKeys/0/values=4") {
			return fmt.Errorf("the K2V index is %q", index)
		}
		return nil
	})
}

func (g *generator) writeMail() {
	g.runCommand(0, "mail user add "+mailAddress+" --quota 1G", derivePassword("mail"))
	g.runCommands("mail user alias " + mailAddress + " info@example.org")
	g.writePurgedMail()
	for _, subject := range []string{"flagged", "moved", "unread"} {
		g.deliverMail(mailAddress, subject, textContent(subject, 200))
	}
	client := g.loginToMail()
	defer client.Close()
	check(g.t, client.Create("Projects", nil).Wait())
	_, err := client.Select("INBOX", nil).Wait()
	check(g.t, err)
	check(g.t, client.Store(imap.SeqSetNum(1), &imap.StoreFlags{Flags: []imap.Flag{imap.FlagSeen, "work"}},
		nil).Close())
	_, err = client.Move(imap.SeqSetNum(2), "Projects").Wait()
	check(g.t, err)
	if g.Mail = g.listMail(); len(g.Mail) != 3 {
		g.t.Errorf("mail: got %q, want three messages", g.Mail)
	}
}

// recordProbes records the metadata and the listings of everything outside logBucket.
func (g *generator) recordProbes() {
	for _, o := range g.Objects {
		if o.Bucket != logBucket {
			g.addProbe(200, o.readRequest("HEAD"))
		}
	}
	for _, u := range g.Uploads {
		g.addProbe(200, request{Line: strings.Replace(u.Complete.Line, "POST", "GET", 1), Header: u.Complete.Header})
	}
	for _, target := range strings.Fields(`/ /objects?list-type=2 /objects?uploads /objects/inline?tagging
		/versions?versions /versions/history?tagging /locked?object-lock
		/settings?cors /settings?lifecycle /settings?website /settings?tagging`) {
		g.addProbe(200, request{Line: "GET " + target})
	}
	g.addProbe(200, request{
		Line:   "GET /objects/multipart?attributes",
		Header: []string{"X-Amz-Object-Attributes: Checksum,ObjectParts"},
	})
	for _, target := range []string{"/deleted", "/objects/deleted", "/objects/open", "/versions/hidden"} {
		g.addProbe(404, request{Line: "GET " + target})
	}
	g.addProbe(400, request{Line: "GET /objects/sse-c-inline"})
	if g.isPlain() {
		g.probeTrashAllowance()
	}

	g.addProbe(200, request{API: "k2v", Line: "GET /items"})
	g.addProbe(200, request{API: "k2v", Line: "POST /items?search", Body: `[{"partitionKey":"p"}]`})
	for _, route := range strings.Fields(`buckets/settings buckets/objects keys identities providers tokens
		share-links webhooks`) {
		g.addProbe(200, request{API: "admin", Line: "GET /v1/" + route})
	}
}

func (g *generator) probeLogBucket() []probe {
	return []probe{g.newProbe(200, request{Line: "GET /" + logBucket + "?list-type=2"}),
		g.newProbe(200, request{Line: "GET /" + logBucket + "/overwritten"})}
}
