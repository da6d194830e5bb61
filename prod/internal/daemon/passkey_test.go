package daemon

import (
	"net/http"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/core/api/admin/peopleapi"
	"granary/core/lib/passkey"
	"granary/sim/securitykey"
	"granary/sim/testtier"
)

func TestPasskeySignIn(t *testing.T) {
	testtier.SkipSlow(t)
	const origin, password = "https://home.example", "walnut tree"
	opts := options(t.TempDir())
	opts.Config.Admin.Listen, opts.Config.Admin.URL = "127.0.0.1:0", origin
	d := start(t, opts)
	operator := bearerClient{overSocket(d), "http://admin", ""}
	guest := bearerClient{http.DefaultClient, "http://" + d.AdminAddr(), ""}
	if got := callExpecting(t, 200, guest, admin.GetLoginOptions, nil).PasskeyURL; got != origin {
		t.Errorf("passkeys work at %q, want %q", got, origin)
	}

	callExpecting(t, 200, operator, admin.CreateIdentity, peopleapi.CreateIdentityRequest{ID: "user/anna"})
	invitation := callExpecting(t, 200, operator, admin.InviteUser.For("user/anna"), peopleapi.InviteUserRequest{})
	_, token, _ := strings.Cut(invitation.URL, "token=")
	anna := guest
	anna.bearer = callExpecting(t, 200, guest, admin.AcceptInvitation,
		peopleapi.AcceptInvitationRequest{Token: token, Password: password}).Secret

	callExpecting(t, 403, anna, admin.StartMyPasskey, peopleapi.StartPasskeyRequest{Name: "phone", Password: "a guess"})
	o := callExpecting(t, 200, anna, admin.StartMyPasskey, peopleapi.StartPasskeyRequest{
		Name:     "phone",
		Password: password,
	})
	phone := securitykey.New(passkey.RelyingParty{ID: o.Host, Origin: origin}, string(o.UserHandle), "phone")
	r := phone.Register(o.Challenge)
	added := callExpecting(t, 200, anna, admin.AddMyPasskey, peopleapi.AddPasskeyRequest{
		Name:              "phone",
		Challenge:         r.Challenge,
		ClientData:        r.ClientData,
		AttestationObject: r.AttestationObject,
	})

	newAssertion := func() peopleapi.PasskeyLoginRequest {
		challenge := callExpecting(t, 200, guest, admin.StartPasskeyLogin, nil).Challenge
		return peopleapi.PasskeyLoginRequest(phone.Assert(challenge))
	}
	assertion := newAssertion()
	anna.bearer = callExpecting(t, 200, guest, admin.FinishPasskeyLogin, assertion).Secret
	callExpecting(t, 403, guest, admin.FinishPasskeyLogin, assertion)
	if all := callExpecting(t, 200, anna, admin.ListMyPasskeys, nil); len(all) != 1 || all[0].ID != added.ID {
		t.Errorf("got the passkeys %v, want %v", all, added)
	}

	callExpecting(t, 200, anna, admin.RemoveMyPasskey.For(added.ID), nil)
	callExpecting(t, 404, guest, admin.FinishPasskeyLogin, newAssertion())
}
