package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"granary/prod/internal/storage/salvage"
	"granary/sim/model"
	"granary/sim/model/driver"
)

// omission is something that a feature leaves out on purpose.
type omission struct {
	// term names it in the feature's guide and receipt.
	term string
	// fields may differ in a copy. Without any, the term is the name of the field.
	fields []string
	// appliesTo selects the originals whose copies may differ; nil selects all.
	appliesTo func(record) bool
	// whole is set if originals that have the field are not copied at all.
	whole bool
}

func (o omission) covers(original record, field string) bool {
	return (field == o.term || slices.Contains(o.fields, field)) && (o.appliesTo == nil || o.appliesTo(original))
}

// The omissions of whole records.
var (
	noEncrypted = omission{term: fieldSSEC, whole: true}
	noUploads   = omission{term: fieldUpload, whole: true}
	noItems     = omission{term: fieldItem, whole: true}
	noObjects   = omission{term: "objects", fields: []string{fieldID}, whole: true}
)

// copyingFeature is a feature that copies data.
type copyingFeature struct {
	name string
	// The guide lists the omissions from the text listStart to the next heading.
	guide, listStart string
	// leftOut is everything that a copy may lack. Each entry must apply to something, and be in the guide and receipt.
	leftOut []omission
	// run copies the buckets, and returns its receipt. It passes each original and its copy to compare.
	run func(n *modelNode, originals map[string]bucketState, compare func(original, copied bucketState)) string
}

// copyingFeatures is in an order in which each finds the buckets in their original state. Mail backups are missing,
// because they copy mailboxes and not buckets; package mail tests them. TestBackupOfWholeCluster covers backups.
var copyingFeatures = []copyingFeature{
	{
		name:      "import",
		run:       copyByImport,
		guide:     "import.md",
		listStart: "Never imported",
		leftOut: []omission{{term: fieldID}, {term: fieldACL}, {term: fieldChecksums}, {term: fieldRename},
			{term: "irregular parts", fields: []string{fieldParts, fieldETag}, appliesTo: hasUnevenParts},
			noUploads, noItems, noEncrypted},
	},
	{
		name:      "replication",
		run:       copyByReplication,
		guide:     "replication.md",
		listStart: "What is not replicated",
		leftOut: []omission{{term: fieldID}, {term: fieldACL}, {term: fieldClass}, {term: fieldChecksums},
			{term: fieldRename}, {term: fieldToken}, noUploads, noEncrypted},
	},
	{
		name:      "k2v export",
		run:       copyByK2VExport,
		guide:     "../reference/k2v.md",
		listStart: "An export leaves out",
		leftOut:   []omission{{term: fieldToken}, noObjects},
	},
	{name: "undelete", run: copyByUndelete},
	{name: "snapshot", run: copyBySnapshot},
	{
		name:      "salvage",
		run:       copyBySalvage,
		guide:     "last-resorts.md",
		listStart: "K2V items are only counted",
		leftOut: []omission{{term: fieldLock}, {term: fieldChecksums}, {term: fieldParts}, {term: fieldRename},
			{term: fieldMarker, whole: true}, noUploads, noItems},
	},
	{
		name:      "restore",
		run:       copyByRestore,
		guide:     "versioning.md",
		listStart: "Left out:",
		leftOut: []omission{{term: fieldDate}, {term: fieldID}, {term: fieldACL}, {term: fieldLock}, noEncrypted,
			{
				term:      "composite checksums",
				fields:    []string{fieldChecksums, fieldParts, fieldETag},
				appliesTo: func(r record) bool { return strings.Contains(r[fieldChecksums], "COMPOSITE") },
			}},
	},
}

func hasUnevenParts(r record) bool {
	return strings.HasSuffix(r[fieldParts], fmt.Sprintf("<Size>%d</Size>", unevenPartSizes[1]))
}

// TestCopiesKeepEveryField fills buckets with every state that an object can have, and passes them through each
// feature that copies data. A copy must have every field of its original, unless the feature's guide and its receipt
// both say that it is left out.
func TestCopiesKeepEveryField(t *testing.T) {
	n := startModelNode(t)
	n.writeAllStates()
	originals := map[string]bucketState{plainBucket: n.readState(plainBucket), placeBucket: n.readState(placeBucket)}
	checkAllFieldsOccur(t, originals)
	t.Logf("the buckets have %d and %d keys", len(originals[plainBucket]), len(originals[placeBucket]))

	for _, f := range copyingFeatures {
		c := comparison{t: t, feature: f, applied: map[string]bool{}, reported: map[string]bool{}}
		receipt := f.run(n, originals, c.compareStates)
		c.checkOmissionsAreNamed(receipt)
	}
}

// comparison compares the copies of one feature with their originals.
type comparison struct {
	t        *testing.T
	feature  copyingFeature
	applied  map[string]bool // the terms of the omissions that have explained a difference
	reported map[string]bool // the fields for which a difference has been reported
}

// isLeftOut reports whether an omission explains that a field of an original, or the whole original, is missing.
func (c comparison) isLeftOut(original record, field string, whole bool) bool {
	for _, o := range c.feature.leftOut {
		if o.whole == whole && o.covers(original, field) {
			c.applied[o.term] = true
			return true
		}
	}
	return false
}

func (c comparison) compareStates(original, copied bucketState) {
	report := func(field, key string, want, got any) {
		if !c.reported[field] {
			c.reported[field] = true
			c.t.Errorf("%s does not reproduce the %s of %q:\nwant %q\n got %q", c.feature.name, field, key, want, got)
		}
	}
	isSkipped := func(r record) bool {
		return slices.ContainsFunc(slices.Collect(maps.Keys(r)), func(f string) bool { return c.isLeftOut(r, f, true) })
	}

	for _, key := range keysOfBoth(original, copied) {
		want, got := slices.DeleteFunc(slices.Clone(original[key]), isSkipped), copied[key]
		if len(want) != len(got) {
			report("history", key, want, got)
			continue
		}
		for i := range want {
			for _, field := range keysOfBoth(want[i], got[i]) {
				if want[i][field] != got[i][field] && !c.isLeftOut(want[i], field, false) {
					report(field, key, want[i][field], got[i][field])
				}
			}
		}
	}
}

func keysOfBoth[V any](a, b map[string]V) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b)))))
}

// checkOmissionsAreNamed checks the feature's list of omissions against its guide, its receipt and its copies.
func (c comparison) checkOmissionsAreNamed(receipt string) {
	f := c.feature
	if len(f.leftOut) == 0 {
		return
	}
	page, err := os.ReadFile(filepath.Join("../../../docs/how-to", f.guide))
	if err != nil {
		c.t.Fatal(err)
	}
	list := regexp.MustCompile(f.listStart + `.*(\n([^#\n].*)?)*`).FindString(string(page))

	c.t.Logf("the receipt of %s:\n%s", f.name, receipt)
	for _, o := range f.leftOut {
		mentions := regexp.MustCompile(`(?i)\b` + strings.ReplaceAll(o.term, " ", `\s+`) + `\b`).MatchString
		if !mentions(list) {
			c.t.Errorf("%s leaves out %s, but %s does not say so after %q", f.name, o.term, f.guide, f.listStart)
		}
		if !mentions(receipt) {
			c.t.Errorf("%s leaves out %s, but its receipt does not say so", f.name, o.term)
		}
		if !c.applied[o.term] {
			c.t.Errorf("%s has not left out %s: remove that from its list, its guide and its receipt", f.name, o.term)
		}
	}
}

// await polls for the end of the node's background work.
func (n *modelNode) await(work string, isDone func() bool) {
	n.t.Helper()
	for end := time.Now().Add(testTimeout); !isDone(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			n.t.Fatalf("%s has not finished", work)
		}
	}
}

// awaitNextSecond returns a time that is later than the dates of all writes so far, and no later than any other.
func awaitNextSecond() time.Time {
	next := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(next))
	return next.UTC()
}

func (n *modelNode) stop() {
	n.server.signal(syscall.SIGTERM)
	n.server.awaitExit()
}

func (n *modelNode) restart() {
	n.server = startGranary(n.t, n.dir,
		append([]string{"server", "--dev", "--s3-listen", "127.0.0.1:0"}, modelNodeFlags...)...)
	n.server.awaitOutput(`eval "\$\(granary env\)"`)
	n.connect()
}

// runWithSecret runs a command that accesses the node's S3 endpoint as if it were another store.
func (n *modelNode) runWithSecret(code int, command string) string {
	n.t.Helper()
	n.in = n.key.Secret + "\n"
	return n.run(code, "", command+" --key "+n.key.ID+" --region "+driver.Region)
}

// withoutUploads returns a state without its incomplete uploads, for features that leave out all objects.
func withoutUploads(state bucketState) bucketState {
	state = maps.Clone(state)
	maps.DeleteFunc(state, func(_ string, history []record) bool { return history[0][fieldUpload] != "" })
	return state
}

func copyByImport(n *modelNode, originals map[string]bucketState, compare func(_, _ bucketState)) (receipts string) {
	for bucket, original := range originals {
		receipt := n.runWithSecret(1, "import "+n.endpoints[driver.S3]+" "+bucket+":"+bucket+"-imported --owner main")
		if !strings.Contains(receipt, "all but 1 key") || !strings.Contains(receipt, "/"+encryptedKey+": ") {
			n.t.Errorf("the import should differ in the encrypted object alone:\n%s", receipt)
		}
		compare(original, n.readState(bucket+"-imported"))
		receipts += receipt
	}
	return receipts
}

func copyByReplication(n *modelNode, originals map[string]bucketState, compare func(_, _ bucketState)) (status string) {
	for bucket := range originals {
		n.run(0, "", "bucket create "+bucket+"-replica --owner main")
		n.run(0, "", "bucket acls "+bucket+"-replica --enable")
		if bucket == placeBucket {
			n.run(0, "", "bucket lock "+bucket+"-replica --no-default-retention --yes")
		}
		n.runWithSecret(0, "bucket replicate "+bucket+" "+n.endpoints[driver.S3]+" --bucket "+bucket+"-replica "+
			"--deletions --k2v-endpoint "+n.endpoints[driver.K2V])
	}

	onlyEncryptedIsLeft := regexp.MustCompile(`(?s)up to date as of.*backlog +1 change.*\n` + encryptedKey + ` .*SSE-C`)
	for bucket, original := range originals {
		n.await("replication", func() bool {
			status = n.run(0, "", "bucket replicate "+bucket)
			return onlyEncryptedIsLeft.MatchString(status) && !strings.Contains(status, "initial sync")
		})
		n.run(0, "", "bucket replicate "+bucket+" --disable")
		compare(original, n.readState(bucket+"-replica"))
	}
	return status
}

func copyByK2VExport(n *modelNode, originals map[string]bucketState, compare func(_, _ bucketState)) string {
	n.await("the K2V index", func() bool {
		indexed, err := n.k2vClient(plainBucket).ListPartitionKeys(n.t.Context())
		n.must(err)
		return !slices.ContainsFunc(slices.Collect(maps.Keys(originals[plainBucket])), func(name string) bool {
			return strings.HasPrefix(name, "item ") && !slices.Contains(indexed, strings.Fields(name)[1])
		})
	})

	n.run(0, "", "bucket create items --owner main")
	n.env = n.keyEnv()
	receipt := n.run(0, "", "k2v export "+plainBucket+" DIR/items.jsonl")
	n.run(0, "", "k2v import items DIR/items.jsonl")
	n.env = nil
	compare(withoutUploads(originals[plainBucket]), n.readState("items"))
	return receipt
}

// copyByBackup only takes a backup, which has no contents of buckets. TestBackupRestoresIntoNewCluster restores one.
// currentObjects returns the current version of each key that has an object.
func currentObjects(state bucketState) bucketState {
	current := bucketState{}
	for key, history := range state {
		if history[0][fieldContent] != "" {
			current[key] = history[:1]
		}
	}
	return current
}

func copyByUndelete(n *modelNode, originals map[string]bucketState, compare func(_, _ bucketState)) string {
	since := awaitNextSecond()
	for key := range currentObjects(originals[placeBucket]) {
		n.send("DELETE", objectPath(placeBucket, key), "")
	}
	receipt := n.runOnAllKeys(0, "undelete", "--since", since.Format(time.RFC3339))
	compare(originals[placeBucket], n.readState(placeBucket))
	return receipt
}

// runOnAllKeys runs a subcommand of granary object on the whole place.
func (n *modelNode) runOnAllKeys(code int, command string, flags ...string) string {
	n.t.Helper()
	args := append([]string{"object", command, placeBucket, "", "--prefix"}, flags...)
	got, output := startGranary(n.t, n.dir, args...).awaitExit()
	if got != code {
		n.t.Fatalf("granary %q: exit %d, want %d:\n%s", args, got, code, output)
	}
	return output
}

func copyBySnapshot(n *modelNode, originals map[string]bucketState, compare func(_, _ bucketState)) string {
	var snapshot struct{ Name string }
	n.must(json.Unmarshal([]byte(n.run(0, "", "snapshot create --json")), &snapshot))
	n.send("PUT", objectPath(plainBucket, "after the snapshot"), "")
	n.stop()
	receipt := n.run(0, "", "snapshot restore "+snapshot.Name)
	n.restart()
	for bucket, original := range originals {
		compare(original, n.readState(bucket))
	}
	return receipt
}

func copyBySalvage(n *modelNode, originals map[string]bucketState, compare func(_, _ bucketState)) string {
	n.stop()
	defer n.restart()
	writeTestFile(n.t, filepath.Join(n.dir, "sse-c.key"), ssecKey)
	receipt := n.run(0, "", "salvage DIR/granary-data --to DIR/salvaged --versions --sse-c-key DIR/sse-c.key "+
		"--bucket "+plainBucket+" --bucket "+placeBucket)
	manifest, err := os.ReadFile(filepath.Join(n.dir, "salvaged", salvage.ManifestName))
	n.must(err)

	salvaged := map[string]bucketState{plainBucket: {}, placeBucket: {}}
	for line := range strings.Lines(string(manifest)) {
		var e salvage.Entry
		n.must(json.Unmarshal([]byte(line), &e))
		content, err := os.ReadFile(filepath.Join(n.dir, "salvaged", e.Path))
		if !strings.HasSuffix(e.Key, "/") { // an empty object with such a key becomes a directory
			n.must(err)
		}
		r := record{
			fieldContent: contentHash(content),
			fieldETag:    e.ETag,
			fieldID:      cmp.Or(e.VersionID, model.Null),
			fieldDate:    e.Modified.UTC().Format(time.RFC3339),
		}
		for name, value := range e.Headers {
			r.addHeader(name, value)
		}
		if e.Key == encryptedKey {
			r[fieldSSEC] = "yes" // the file was decrypted on request
		}

		// The manifest does not order versions, but tells the current one from the others.
		history := originals[e.Bucket][e.Key]
		position := func(r record) int {
			return slices.IndexFunc(history, func(o record) bool { return o[fieldID] == r[fieldID] })
		}
		if e.Noncurrent != (position(r) > 0) {
			n.t.Errorf("salvage has mistaken the current version: %s", line)
		}
		versions := append(salvaged[e.Bucket][e.Key], r)
		slices.SortFunc(versions, func(a, b record) int { return position(a) - position(b) })
		salvaged[e.Bucket][e.Key] = versions
	}
	for bucket, original := range originals {
		compare(original, salvaged[bucket])
	}
	return receipt
}

// copyByRestore deletes, overwrites or renames every key of the place, and restores its earlier state.
func copyByRestore(n *modelNode, originals map[string]bucketState, compare func(_, _ bucketState)) string {
	before := awaitNextSecond().Add(-time.Second)
	for i, key := range slices.Sorted(maps.Keys(originals[placeBucket])) {
		path := objectPath(placeBucket, key)
		switch {
		case i%3 == 0 || key == encryptedKey:
			n.send("DELETE", path, "")
		case i%3 == 1 && n.trySend("PUT", path+".renamed", "", "X-Amz-Copy-Source: "+path,
			"X-Amz-Metadata-Directive: MOVE").Status < 300: // it fails if the file is locked or deleted
			n.send("PUT", path+".renamed", "junk")
		default:
			n.send("PUT", path, "junk")
		}
	}

	receipt := n.runOnAllKeys(1, "restore", "--at", before.Format(time.RFC3339), "--delete-newer")
	if strings.Count(receipt, "failed: ") != 1 || !strings.Contains(receipt, `failed: "`+encryptedKey) {
		n.t.Errorf("the restore should fail for the encrypted object alone:\n%s", receipt)
	}

	// A rename record describes the past of one version, which remains in the bucket with it.
	want := currentObjects(originals[placeBucket])
	for key, history := range want {
		want[key] = []record{maps.Clone(history[0])}
		delete(want[key][0], fieldRename)
	}
	compare(want, currentObjects(n.readState(placeBucket)))
	return receipt
}
