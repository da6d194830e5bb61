package compat

// This file defines the content of new fixtures that needs feature level 7.

// heir is the access key that writeTransfer creates.
const heir = "heir"

// writeTransfer gives a bucket of the main key to another key. A version that overlooked the new owner would report the
// bucket's creator instead.
func (g *generator) writeTransfer() {
	g.Secrets[heir] = derivePassword(heir)
	g.runCommand(0, "key import "+heir+" --name "+heir, g.Secrets[heir])
	g.sendOK(request{Line: "PUT /transferred"})
	g.runCommands("bucket transfer transferred --owner " + heir)

	g.addProbeWith(request{API: "admin", Line: "GET /v1/buckets/transferred"}, "/owner="+heir)
	g.addProbe(200, request{KeyID: heir, Line: "GET /transferred"})
	g.addProbe(403, request{Line: "GET /transferred"})
}
