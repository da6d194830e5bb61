package compat

import (
	"fmt"
	"path/filepath"
	"slices"

	"granary/prod/internal/storage/pack"
)

// This file defines the content of new fixtures that needs feature level 3.

// wrongChecksum makes an upload fail once its content has been received.
const wrongChecksum = "X-Amz-Checksum-Crc32: AAAAAA=="

// writePackWithHole stores two objects, and between them the blocks of a refused upload, which the node then erases.
// It must precede a recovery hold, during which nothing is erased.
func (g *generator) writePackWithHole() {
	g.restartProcesses("GRANARY_GC_MAX_REQUEST_DURATION=1m") // frees the blocks within seconds

	g.putObject("objects/before-hole", textContent("before", blockSize))
	// The refusal cancels the writes in progress, so the upload has more blocks than can be in progress at once.
	g.newProbe(400, request{
		Line:   "PUT /objects/refused",
		Body:   textContent("refused", 40<<20),
		Header: []string{wrongChecksum},
	})
	g.putObject("objects/after-hole", textContent("after", blockSize))
	g.await(func() error {
		records, err := pack.Locate(filepath.Join(g.dataDir(0), "blocks", "packs"))
		check(g.t, err)
		if len(records) != 2 || records[1].Offset-records[0].Offset <= records[0].Size+pack.PageSize {
			return fmt.Errorf("the records are %v, want two with a hole between them", records)
		}
		return nil
	})
}

// writeNullVersion replaces an amended null version with a conditional write. Versioning must be suspended.
func (g *generator) writeNullVersion() {
	const path = "versions/amended"
	g.putObject(path, "amended, and then replaced")
	g.sendOK(request{
		Line: "PUT /" + path + "?tagging",
		Body: "<Tagging><TagSet><Tag><Key>replaced</Key><Value>yes</Value></Tag></TagSet></Tagging>",
	})
	etag := g.sendOK(request{Line: "HEAD /" + path}).header.Get("ETag")
	g.putObject(path, "written conditionally", "If-Match: "+etag)
	g.addProbe(200, request{Line: "GET /" + path + "?versionId=null"})
}

// writeFormerUser creates and deletes a user with a grant, so that the next user of that name is its second holder.
func (g *generator) writeFormerUser(name string) {
	g.runCommands("user create "+name, "bucket allow locked --read --key user/"+name, "user delete "+name)
}

// writeBoundGrant grants access to the second holder of a name, to whom the access key belongs.
func (g *generator) writeBoundGrant(name, keyID string) {
	g.runCommands("bucket allow versions --read --key user/" + name)
	g.addProbe(200, request{KeyID: keyID, Line: "GET /versions/untouched"})
	g.addProbe(403, request{KeyID: keyID, Line: "GET /locked/hold"})
}

// writeEndedSession signs out one of a user's two console sessions, which adds a log of sessions to the user's row.
// The other session gets no probe, because it expires.
func (g *generator) writeEndedSession(ended, other string) {
	g.sendOK(request{API: "admin", Line: "DELETE /v1/my/session", Header: bearerHeader(ended)})
	g.addProbe(401, request{API: "admin", Line: "GET /v1/my/account", Header: bearerHeader(ended)})
	g.sendOK(request{API: "admin", Line: "GET /v1/my/account", Header: bearerHeader(other)})
}

// writeTrashAllowance creates a place whose file and whose trash each fit into its quota, but not both together.
func (g *generator) writeTrashAllowance() {
	g.runCommands("place create group/operators --quota 50K", "bucket lock operators --no-default-retention --yes",
		"bucket allow operators --key main --read --write --owner")
	g.putObject("operators/file", textContent("trash", 30_000), "X-Amz-Object-Lock-Legal-Hold: ON")
	g.deleteObject("operators/file")
	g.putObject("operators/file", textContent("file", 30_000))
}

// probeTrashAllowance records that the place has room for a small file, but not for a copy of the large one.
func (g *generator) probeTrashAllowance() {
	g.addProbe(400, request{Line: "PUT /operators/small", Body: "small", Header: []string{wrongChecksum}})
	g.addProbe(403, request{Line: "PUT /operators/copy", Header: []string{"X-Amz-Copy-Source: operators/file"}})
}

func (g *generator) createReplicaPair(source, destination string) {
	for _, bucket := range []string{source, destination} {
		g.sendOK(request{Line: "PUT /" + bucket})
		g.runCommands("bucket versioning " + bucket + " --enable")
	}
}

// startReplication replicates a bucket to another one, whose endpoint can be reached only until the next restart,
// while the node is its own proxy.
func (g *generator) startReplication(source, destination string) {
	g.restartProcesses("HTTP_PROXY=" + g.addrs[0]["s3"])
	g.runCommand(0, fmt.Sprintf("bucket replicate %s http://replica.invalid --allow-http --bucket %s --deletions "+
		"--key %s", source, destination, mainKeyID), g.Secrets[mainKeyID])
}

// writeDatedDeletion leaves the deletion of a version with an explicit date in the backlog of bucket replication.
func (g *generator) writeDatedDeletion() {
	g.createReplicaPair("source", "replica")
	version := g.sendOK(request{
		Line:   "PUT /source/imported",
		Body:   "imported",
		Header: []string{"X-Granary-Last-Modified: Wed, 01 Jan 2020 00:00:00 GMT"},
	}).header.Get("X-Amz-Version-Id")
	g.startReplication("source", "replica")
	status := request{API: "admin", Line: "GET /v1/buckets/source/replication"}
	g.await(func() error {
		fields := responseFields(g.t, g.sendOK(status))
		if !slices.Contains(fields, "/state/pending=0") || slices.Contains(fields, "/state/listing=true") {
			return fmt.Errorf("replication has not caught up: %q", fields)
		}
		return nil
	})

	g.restartProcesses()
	g.sendOK(request{Line: "DELETE /source/imported?versionId=" + version})
	g.addProbeWith(status, "/state/pending_keys/0/key=imported")
}
