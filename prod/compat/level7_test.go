package compat

// This file defines the content of new fixtures that needs feature level 7.

// writeTransfer gives a bucket of the main key to another key. A version that overlooked the new owner would report the
// bucket's creator instead.
func (g *generator) writeTransfer() {
	const heir = "heir"
	g.Secrets[heir] = derivePassword(heir)
	g.runCommand(0, "key import "+heir+" --name "+heir, g.Secrets[heir])
	g.sendOK(request{Line: "PUT /transferred"})
	g.runCommands("bucket transfer transferred --owner " + heir)

	g.addProbeWith(request{API: "admin", Line: "GET /v1/buckets/transferred"}, "/owner="+heir)
	g.addProbe(200, request{KeyID: heir, Line: "GET /transferred"})
	g.addProbe(403, request{Line: "GET /transferred"})
}
