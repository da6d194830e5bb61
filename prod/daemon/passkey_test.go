package daemon

import (
	"net/http"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/core/lib/passkey"
	"granary/sim/securitykey"
	"granary/sim/testtier"
)

func TestPasskeySignIn(t *testing.T) {
	testtier.SkipIfShort(t)
	const origin, password = "https://home.example", "walnut tree"
	opts := options(t.TempDir())
	opts.Config.Admin.Listen, opts.Config.Admin.URL = "127.0.0.1:0", origin
	d := start(t, opts)
	operator := bearerClient{overSocket(d), "http://admin", ""}
	guest := bearerClient{http.DefaultClient, "http://" + d.AdminAddr(), ""}
	if got := callExpecting(t, 200, guest, admin.GetLoginOptions, nil).PasskeyURL; got != origin {
		t.Errorf("passkeys work at %q, want %q", got, origin)
	}

	callExpecting(t, 200, operator, admin.CreateIdentity, admin.CreateIdentityRequest{ID: "user/anna"})
	invitation := callExpecting(t, 200, operator, admin.InviteUser.For("user/anna"), admin.InviteUserRequest{})
	_, token, _ := strings.Cut(invitation.URL, "token=")
	anna := guest
	anna.bearer = callExpecting(t, 200, guest, admin.AcceptInvitation,
		admin.AcceptInvitationRequest{Token: token, Password: password}).Secret

	callExpecting(t, 403, anna, admin.StartMyPasskey, admin.StartPasskeyRequest{Name: "phone", Password: "a guess"})
	o := callExpecting(t, 200, anna, admin.StartMyPasskey, admin.StartPasskeyRequest{Name: "phone", Password: password})
	phone := securitykey.New(passkey.RelyingParty{ID: o.Host, Origin: origin}, string(o.UserHandle), "phone")
	r := phone.Register(o.Challenge)
	added := callExpecting(t, 200, anna, admin.AddMyPasskey, admin.AddPasskeyRequest{Name: "phone",
		Challenge: r.Challenge, ClientData: r.ClientData, AttestationObject: r.AttestationObject})

	newAssertion := func() admin.PasskeyLoginRequest {
		challenge := callExpecting(t, 200, guest, admin.StartPasskeyLogin, nil).Challenge
		return admin.PasskeyLoginRequest(phone.Assert(challenge))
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
