package compat

import (
	"fmt"
	"path/filepath"
	"slices"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/peopleapi"
)

// This file defines the content of new fixtures that needs feature level 2.

// writeAccount creates a user with a password, a passkey and an admin token.
func (g *generator) writeAccount() {
	const user = "cleo"
	g.runCommands("user default-quota 20G", "group create operators --scope admin",
		"user create "+user+" --group operators", "trust add role/deploy --key user/anna")
	g.addProbe(200, request{API: "admin", Line: "GET /v1/default-quota"})

	// The revocation raises the user's token epoch, without which the token below would have none.
	invitation := g.matchOutput("user invite --revoke "+user, `token=(\S+)`)[1]
	password := derivePassword("household")
	var session peopleapi.LoginSession
	g.callAdmin("", "/v1/invitation/accept",
		peopleapi.AcceptInvitationRequest{Token: invitation, Password: password}, &session)
	g.addStatusProbe(200, request{
		API:  "admin",
		Line: "POST /v1/login/password",
		Body: fmt.Sprintf(`{"name":%q,"password":%q}`, user, password),
	})

	var token accessapi.Token
	g.callAdmin(session.Secret, "/v1/tokens", accessapi.CreateTokenRequest{Name: "personal", Scope: "read"}, &token)
	g.addStatusProbe(200, request{API: "admin", Line: "GET /v1/buckets", Header: bearerHeader(token.Secret)})

	var options peopleapi.PasskeyOptions
	g.callAdmin(session.Secret, "/v1/my/passkeys/start",
		peopleapi.StartPasskeyRequest{Name: "phone", Password: password}, &options)
	r := newAuthenticator(user).Register(options.Challenge)
	g.callAdmin(session.Secret, "/v1/my/passkeys", peopleapi.AddPasskeyRequest{
		Name:              "phone",
		Challenge:         r.Challenge,
		ClientData:        r.ClientData,
		AttestationObject: r.AttestationObject,
	}, &peopleapi.Passkey{})
	g.PasskeyUser = user

	var other peopleapi.LoginSession
	g.callAdmin("", "/v1/login/password", map[string]string{"name": user, "password": password}, &other)
	g.writeEndedSession(session.Secret, other.Secret)
}

// writeTrash creates a place whose trash holds a deleted file and the replaced version of a renamed one, and a place
// whose trash has been disabled.
func (g *generator) writeTrash() {
	g.runCommands("place create user/cleo --quota 1G", "place trash disable cleo",
		"place create group/family", "place trash allow family user/anna",
		"bucket lock family --no-default-retention --yes", "bucket allow family --key main --read --write --owner")
	putHeld := func(path, content string) string {
		return g.putObject(path, content, "X-Amz-Object-Lock-Legal-Hold: ON")
	}
	putHeld("family/deleted", "in the trash")
	g.deleteObject("family/deleted")

	putHeld("family/old-name", "replaced before the rename")
	g.sendOK(request{Line: "PUT /family/old-name", Body: "renamed"})
	g.recordOverwrite("family/old-name", "dropped by the rename")
	version := g.createObject(request{
		Line:   "PUT /family/new-name",
		Header: []string{"X-Amz-Copy-Source: family/old-name", "X-Amz-Metadata-Directive: MOVE"},
	},
		newObjectEntry("family/new-name", "renamed", nil))
	g.addProbe(403, request{Line: "DELETE /family/new-name?versionId=" + version})

	// From feature level 3, the renamed file records the version that it has replaced.
	g.addProbeWith(request{Line: "GET /family?versions"},
		"/ListVersionsResult/Version/2/FormerVersions/FormerVersion/FormerKey=old-name")

	// Only the mark of the rename keeps the second file from being listed as deleted.
	trash := g.newProbe(200, request{API: "admin", Line: "GET /v1/buckets/family/trash"})
	trash.Absent = []string{"/files/1/deleted=true"}
	if !slices.Contains(trash.Fields, "/files/count=2") || !slices.Contains(trash.Fields, "/files/0/deleted=true") {
		g.t.Errorf("the trash is %q, want a deleted and a replaced file", trash.Fields)
	}
	g.Probes = append(g.Probes, trash)

	g.addProbe(200, request{API: "admin", Line: "GET /v1/buckets/family"})
	disabled := g.newProbe(200, request{API: "admin", Line: "GET /v1/buckets/cleo"})
	disabled.Absent = []string{"/trash_days=30"}
	g.Probes = append(g.Probes, disabled)
}

// writeLinks creates share links with a password, to a single file, and to a bucket that blocks them.
func (g *generator) writeLinks() {
	g.runCommands("share max-lifetime 36400d")
	g.addProbe(200, request{API: "admin", Line: "GET /v1/share-limits"})
	createLink := func(args string) (visit func(body string) request) {
		link := g.matchOutput("share create --expires "+lifetime+" "+args, `#(\S+)`)[1]
		return func(body string) request {
			return request{
				KeyID:  anonymous,
				Line:   "POST /.share",
				Body:   body,
				Header: append(bearerHeader(link), "Content-Type: application/json"),
			}
		}
	}

	password, file := derivePassword("household"), filepath.Join(g.t.TempDir(), "password")
	writeFile(g.t, file, []byte(password))
	visit := createLink("objects --password-file " + file)
	g.addStatusProbe(401, visit(`{"op":"describe"}`))
	g.addStatusProbe(200, visit(fmt.Sprintf(`{"op":"describe","password":%q}`, password)))

	visit = createLink("--file objects/" + g.Objects[0].Key)
	g.addStatusProbe(200, visit(`{"op":"download"}`))
	g.addStatusProbe(403, visit(`{"op":"list"}`))

	visit = createLink("versions")
	g.sendOK(visit(`{"op":"describe"}`))
	g.runCommands("bucket block-public versions --enable")
	g.addStatusProbe(403, visit(`{"op":"describe"}`))
}
