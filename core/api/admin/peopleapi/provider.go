package peopleapi

import (
	"context"
	"fmt"
	"slices"

	"granary/core/api/admin/route"
	"granary/core/lib/oidc"
	"granary/core/store/identity"
)

// ProviderSettings holds the settings of an OpenID provider that are not secret.
type ProviderSettings struct {
	// Issuer is the provider's URL, exactly as in the claim iss of its tokens.
	Issuer string `json:"issuer"`
	// Audience is the claim aud that tokens need for AssumeRoleWithWebIdentity. Without it, none is accepted.
	Audience string `json:"audience,omitempty"`
	// ClientID enables sign-in to the console. Only one provider can have it, and it must differ from Audience.
	ClientID string `json:"client_id,omitempty"`
	// Scopes are requested at sign-in. The default is profile, email and, if listed by a provider other
	// than Keycloak, groups.
	Scopes []string `json:"scopes,omitempty"`
	// UsernameClaim is the claim that names a new user. The default is preferred_username.
	UsernameClaim string `json:"username_claim,omitempty"`
	// JWKS is a JSON Web Key Set that replaces the keys that the provider publishes.
	JWKS string `json:"jwks,omitempty"`
}

// Provider is an OpenID provider whose tokens the cluster verifies.
type Provider struct {
	Name string `json:"name"`
	ProviderSettings
	// RedirectURL is the responding node's redirect URI, which must be registered at the provider for sign-in.
	RedirectURL string `json:"redirect_url,omitempty"`
	// MembersRedirectURL is the same for its listener for members.
	MembersRedirectURL string `json:"members_redirect_url,omitempty"`
}

// SetProviderRequest is a request to add an OpenID provider, or to replace all of its settings.
type SetProviderRequest struct {
	ProviderSettings
	ClientSecret string `json:"client_secret,omitempty"` // absent for a public client
	// SkipCheck stores the provider without fetching its metadata and keys first.
	SkipCheck bool `json:"skip_check,omitempty"`
}

func (h *Handler) providerOf(p identity.Provider) Provider {
	out := Provider{
		Name:          p.Name,
		Issuer:        p.Issuer,
		Audience:      p.Audience,
		ClientID:      p.ClientID,
		Scopes:        p.Scopes,
		UsernameClaim: p.UsernameClaim,
		JWKS:          p.JWKS,
	}
	if p.ClientID != "" && h.Console.URL != "" {
		out.RedirectURL = h.Console.URL + "/"
	}
	if p.ClientID != "" && h.Console.Members != "" {
		out.MembersRedirectURL = h.Console.Members + "/"
	}
	return out
}

// currentProviders returns the providers, including all changes that are older than a lease.
func (h *Handler) currentProviders(ctx context.Context) ([]identity.Provider, error) {
	if err := h.Buckets.AwaitLease(ctx); err != nil {
		return nil, err
	}
	return h.Keys.Providers.List()
}

// ListProviders serves GET /v1/providers.
func (h *Handler) ListProviders(r route.Request, _ route.NoBody) (out []Provider, err error) {
	all, err := h.currentProviders(r.Ctx)
	for _, p := range all {
		out = append(out, h.providerOf(p))
	}
	return out, err
}

// SetProvider serves PUT /v1/providers/{name}.
func (h *Handler) SetProvider(r route.Request, in SetProviderRequest) (Provider, error) {
	p := identity.Provider{
		Name:          r.HTTP.PathValue("name"),
		Issuer:        in.Issuer,
		Audience:      in.Audience,
		ClientID:      in.ClientID,
		ClientSecret:  in.ClientSecret,
		Scopes:        in.Scopes,
		UsernameClaim: in.UsernameClaim,
		JWKS:          in.JWKS,
	}
	if !in.SkipCheck || in.JWKS != "" {
		if err := h.OIDC.CheckProvider(r.Ctx, oidc.Provider{Issuer: p.Issuer, JWKS: p.JWKS}); err != nil {
			return Provider{}, err
		}
	}
	return h.providerOf(p), h.Keys.Providers.Put(r.Ctx, p)
}

// RemoveProvider serves DELETE /v1/providers/{name}.
func (h *Handler) RemoveProvider(r route.Request, _ route.NoBody) (route.EmptyResponse, error) {
	all, err := h.Keys.Providers.List()
	if err != nil {
		return route.EmptyResponse{}, err
	}
	name, found := r.HTTP.PathValue("name"), false
	// Concurrent requests to two nodes can give two providers the same name.
	for _, p := range slices.DeleteFunc(all, func(p identity.Provider) bool { return p.Name != name }) {
		if err := h.Keys.Providers.Delete(r.Ctx, p.Issuer); err != nil {
			return route.EmptyResponse{}, err
		}
		found = true
	}
	if !found {
		err = fmt.Errorf("provider %.70q: %w", name, identity.ErrNoSuchProvider)
	}
	return route.EmptyResponse{}, err
}
