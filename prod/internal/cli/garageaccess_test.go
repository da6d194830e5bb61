package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func garageKeyCall(key int) string { return "GetKeyInfo?showSecretKey=true&id=" + garageKeyID(key) }

// editResponse replaces a text in the response to a call of the admin API.
func (g *fakeGarage) editResponse(call, old, text string) {
	g.t.Helper()
	if !bytes.Contains(g.admin[call], []byte(old)) {
		g.t.Fatalf("the response to %s has no %s", call, old)
	}
	g.admin[call] = bytes.Replace(g.admin[call], []byte(old), []byte(text), 1)
}

// moveGrant gives one key's permissions on a bucket to another.
func (g *fakeGarage) moveGrant(b *fakeGarageBucket, from, to int) {
	g.editResponse("GetBucketInfo?id="+b.ID, garageKeyID(from), garageKeyID(to))
	n := slices.IndexFunc(b.Keys, func(k fakeGarageGrant) bool { return k.AccessKeyID == garageKeyID(from) })
	b.Keys[n].AccessKeyID = garageKeyID(to)
}

// deleteKey deletes an access key, and returns a function that creates it again.
func (g *fakeGarage) deleteKey(key int) (restore func()) {
	list, info := g.admin["ListKeys"], g.admin[garageKeyCall(key)]
	var keys []map[string]any
	if err := json.Unmarshal(list, &keys); err != nil {
		g.t.Fatal(err)
	}
	keys = slices.DeleteFunc(keys, func(k map[string]any) bool { return k["id"] == garageKeyID(key) })
	g.admin["ListKeys"], _ = json.Marshal(keys)
	delete(g.admin, garageKeyCall(key))
	return func() { g.admin["ListKeys"], g.admin[garageKeyCall(key)] = list, info }
}

func startGarageCaseWithoutItems(t *testing.T) garageCase {
	c := startGarageCase(t)
	c.garage.admin["GetNodeStatistics?node=*"] = c.garage.admin["GetNodeStatistics without items"]
	return c
}

// TestImportFromGarageNamesDeletedOwner checks that a move does not end while a bucket belongs to a key that
// Garage has deleted, even if no record shows that an import has created the key.
func TestImportFromGarageNamesDeletedOwner(t *testing.T) {
	c := startGarageCaseWithoutItems(t)
	c.secret = fmt.Sprintf("%064d", garageCloud)
	c.run("granary key import " + garageKeyID(garageCloud) + " --name cloud")
	c.expectImport(0, "files")

	c.garage.moveGrant(c.garage.bucket(garageCloud, "files"), garageCloud, garageWiki)
	c.garage.deleteKey(garageCloud)
	c.expectImport(1, "files --apply-rules --prune --yes", `left the source: grant GK0+2 \(cloud\).*owns the bucket`)

	// An owner from outside Garage passes if it is a user, or if the operator names it.
	c.runLines("granary key create me\ngranary bucket transfer files --owner me")
	c.expectImport(1, "files --apply-rules", `left the source: grant \w+ \(me\).*--owner`)
	c.expectImport(0, "files --apply-rules --owner me")
	c.runLines("granary user create ann\ngranary bucket transfer files --owner user/ann")
	c.expectImport(0, "files --apply-rules")
}

// TestImportFromGarageComparesAfterInterruption checks that a revoked grant is named although the run that
// has written it stopped before it recorded any state.
func TestImportFromGarageComparesAfterInterruption(t *testing.T) {
	c := startGarageCaseWithoutItems(t)
	c.expectImport(1, c.status.S3.Endpoint+" photos", "is granary, and not Garage")
	c.expectBuckets("photos app [app:rwo reader:r] {0 0}")

	c.garage.moveGrant(c.garage.bucket(garageApp, "photos"), garageReader, garageWiki)
	c.expectImport(1, "photos --apply-rules", `left the source: grant GK0+4 \(reader\): read`)
}

// TestImportFromGarageOnlyComparesAfterMove checks that a run after the end of the move changes no key and no
// grant, and names those that differ.
func TestImportFromGarageOnlyComparesAfterMove(t *testing.T) {
	c := startGarageCaseWithoutItems(t)
	g := c.garage
	photos := g.bucket(garageApp, "photos")
	g.admin["ListBuckets"], _ = json.Marshal([]*fakeGarageBucket{photos})
	createKey := g.deleteKey(garageUnused)
	c.expectImport(0, "--apply-rules")
	c.expectImport(0, "", "only compares")
	before := c.run("granary key list --json")

	createKey()
	g.moveGrant(photos, garageExpired, garageUnused)
	g.moveGrant(photos, garageReader, garageCloud)
	g.editResponse(garageKeyCall(garageApp), "null", `"2099-01-01T00:00:00Z"`)
	g.editResponse(garageKeyCall(garageWiki), `"createBucket":true`, `"createBucket":false`)
	c.expectImport(1, "", `keys: the key GK0+6: it is absent here`, `keys: the key GK0+2 has fewer permissions here`,
		`keys: the key GK0+1: it expires later`, `"wiki": skipped: .*may create buckets`,
		`left the source: grant GK0+4 \(reader\)`)
	c.expectBuckets("photos app [app:rwo reader:r] {1000000 100}")
	if after := c.run("granary key list --json"); after != before {
		t.Errorf("the keys have changed from\n%s\nto\n%s", before, after)
	}

	c.expectImport(0, "--reopen")
	c.expectBuckets("photos app [app:rwo cloud:r reader:r unused:rwo] {1000000 100}")
}

// TestImportFromGarageKeepsKeyOfFinishedBucket checks that --prune does not delete a key for the sake of one
// bucket while it keeps the key's grant on another.
func TestImportFromGarageKeepsKeyOfFinishedBucket(t *testing.T) {
	c := startGarageCaseWithoutItems(t)
	c.expectImport(0, "notes photos") // the first records the key
	c.expectImport(0, "photos --apply-rules")

	c.garage.moveGrant(c.garage.bucket(garageApp, "notes"), garageReader, garageWiki)
	c.garage.deleteKey(garageReader)
	c.expectImport(1, "notes photos --apply-rules --prune --yes", "notes: removed: grant GK0+4",
		`key GK0+4 \(reader\) \(--prune keeps it`)
	c.expectBuckets("notes app [app:rwo wiki:r] {0 0}", "photos app [app:rwo reader:r] {1000000 100}")
	if list := c.run("granary key list"); !strings.Contains(list, garageKeyID(garageReader)) {
		t.Errorf("want the key reader:\n%s", list)
	}
}
