package peopleapi

import (
	"net/http"
	"time"

	"granary/core/api/admin/route"
	"granary/core/lib/passkey"
	"granary/core/store/identity"
)

// Passkey is a WebAuthn credential with which a person signs in.
type Passkey struct {
	ID      string    `json:"id"`
	Name    string    `json:"name"`
	Host    string    `json:"host"` // the host name at which it works
	Created time.Time `json:"created"`
}

// PasskeyChallenge holds the arguments of navigator.credentials.get. User verification is required.
type PasskeyChallenge struct {
	Challenge    []byte `json:"challenge"`
	Host         string `json:"host"` // the relying party ID
	ValidSeconds int64  `json:"valid_seconds"`
}

// PasskeyLoginRequest holds the result of navigator.credentials.get, and the challenge that it answers.
type PasskeyLoginRequest struct {
	Challenge         []byte `json:"challenge"`
	CredentialID      []byte `json:"credential_id"`
	UserHandle        []byte `json:"user_handle"`
	ClientData        []byte `json:"client_data"`
	AuthenticatorData []byte `json:"authenticator_data"`
	Signature         []byte `json:"signature"`
}

// StartPasskeyRequest is a request to start the registration of a passkey.
type StartPasskeyRequest struct {
	Name     string `json:"name"`     // a label for the passkey, of 1 to 64 characters
	Password string `json:"password"` // the person's current password
}

// PasskeyOptions holds the arguments of navigator.credentials.create. The credential must be discoverable.
type PasskeyOptions struct {
	PasskeyChallenge
	UserName   string   `json:"user_name"`
	UserHandle []byte   `json:"user_handle"`
	Algorithms []int    `json:"algorithms"`        // COSE identifiers, in order of preference
	Exclude    [][]byte `json:"exclude,omitempty"` // the credential IDs of the person's passkeys
}

// AddPasskeyRequest holds the result of navigator.credentials.create, and the challenge that it answers.
type AddPasskeyRequest struct {
	Name              string `json:"name"`
	Challenge         []byte `json:"challenge"`
	ClientData        []byte `json:"client_data"`
	AttestationObject []byte `json:"attestation_object"`
}

func passkeyOf(p identity.Passkey) Passkey { return Passkey{p.ID, p.Name, p.Host, p.Created} }

func passkeyChallengeOf(p passkey.RelyingParty, challenge []byte) PasskeyChallenge {
	return PasskeyChallenge{challenge, p.ID, int64(passkey.ChallengeLifetime / time.Second)}
}

// relyingParty returns the console's identity in WebAuthn. It comes from the configuration, never from the request.
func (h *Handler) relyingParty(r route.Request) (passkey.RelyingParty, error) {
	p, ok := passkey.NewRelyingParty(h.listenerURL(r))
	if !ok {
		return p, &route.Error{
			Status:  http.StatusConflict,
			Code:    "passkeys_not_configured",
			Message: "passkeys require a console with HTTPS and a host name",
			Hint:    "set admin.console_url or admin.members_url to a URL such as https://files.example.org",
		}
	}
	return p, nil
}

// StartPasskeyLogin serves POST /v1/login/passkey/start.
func (h *Handler) StartPasskeyLogin(r route.Request, _ route.NoBody) (PasskeyChallenge, error) {
	p, err := h.relyingParty(r)
	if err != nil {
		return PasskeyChallenge{}, err
	}
	return passkeyChallengeOf(p, h.Keys.Passkeys.StartSignIn()), nil
}

// FinishPasskeyLogin serves POST /v1/login/passkey.
func (h *Handler) FinishPasskeyLogin(r route.Request, in PasskeyLoginRequest) (LoginSession, error) {
	p, err := h.relyingParty(r)
	if err != nil {
		return LoginSession{}, err
	}
	if err := h.admitLogin(r, "passkey"); err != nil {
		return LoginSession{}, err
	}
	login, err := h.Keys.Passkeys.SignIn(r.Ctx, p, passkey.Assertion(in))
	if err != nil {
		return LoginSession{}, err
	}
	return h.openSession(r, login, nil)
}

// ListMyPasskeys serves GET /v1/my/passkeys.
func (h *Handler) ListMyPasskeys(r route.Request, c *identity.Caller, _ route.NoBody) (out []Passkey, err error) {
	all, err := h.Keys.Passkeys.List(r.Ctx, c)
	for _, p := range all {
		out = append(out, passkeyOf(p))
	}
	return out, err
}

// StartMyPasskey serves POST /v1/my/passkeys/start.
func (h *Handler) StartMyPasskey(r route.Request, c *identity.Caller, in StartPasskeyRequest) (PasskeyOptions, error) {
	p, err := h.relyingParty(r)
	if err != nil {
		return PasskeyOptions{}, err
	}
	if err := h.confirmPassword(r, c, in.Password); err != nil {
		return PasskeyOptions{}, err
	}
	challenge, err := h.Keys.Passkeys.StartRegistration(c, in.Name)
	if err != nil {
		return PasskeyOptions{}, err
	}

	out := PasskeyOptions{
		PasskeyChallenge: passkeyChallengeOf(p, challenge),
		UserName:         c.ID().Name(),
		UserHandle:       []byte(c.ID().Name()),
		Algorithms:       passkey.Algorithms(),
	}
	existing, err := h.Keys.Passkeys.List(r.Ctx, c)
	for _, one := range existing {
		out.Exclude = append(out.Exclude, one.CredentialID)
	}
	return out, err
}

// AddMyPasskey serves POST /v1/my/passkeys.
func (h *Handler) AddMyPasskey(r route.Request, c *identity.Caller, in AddPasskeyRequest) (Passkey, error) {
	p, err := h.relyingParty(r)
	if err != nil {
		return Passkey{}, err
	}
	added, err := h.Keys.Passkeys.Add(r.Ctx, c, p, in.Name, passkey.Registration{
		Challenge:         in.Challenge,
		ClientData:        in.ClientData,
		AttestationObject: in.AttestationObject,
	})
	return passkeyOf(added), err
}

// RemoveMyPasskey serves DELETE /v1/my/passkeys/{id}.
func (h *Handler) RemoveMyPasskey(r route.Request, c *identity.Caller, _ route.NoBody) (route.EmptyResponse, error) {
	return route.EmptyResponse{}, h.Keys.Passkeys.Remove(r.Ctx, c, r.HTTP.PathValue("id"))
}
